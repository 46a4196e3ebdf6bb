//! Injects faults into a running process, through its `ensemble.faults.v1.FaultService`.

use std::time::Duration;

use proto::ensemble::faults::v1 as pb;
use proto::ensemble::faults::v1::fault_service_client::FaultServiceClient;
use serde::{Deserialize, Serialize};
use tonic::{Code, Status};

use crate::client::channel::{Channel, Connector};
use crate::client::request;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const TIMEOUT: Duration = Duration::from_secs(5);

type Client = FaultServiceClient<Channel>;

/// A fault to inject into a process, or the removal of all its faults.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "lowercase")]
pub enum Injection {
    /// Pauses the protocol for this time.
    Pause {
        /// 1 to 600,000 milliseconds.
        for_ms: u32,
    },
    /// Kills the process without a graceful shutdown.
    Kill,
    /// Kills the process, and undoes the writes that it has not synced.
    #[serde(rename = "power-loss")]
    PowerLoss,
    /// Blocks messages between the process and its peers.
    Partition {
        /// The names of the peers, or none for all.
        #[serde(default)]
        peers: Vec<String>,
        /// The direction, as the process sees it.
        #[serde(default)]
        direction: Direction,
    },
    /// Delays messages to the process by a random time.
    Delay {
        /// The shortest delay in milliseconds.
        min_ms: u32,
        /// The longest delay in milliseconds, at most 60,000.
        max_ms: u32,
    },
    /// Drops messages to the process at random.
    Loss {
        /// 0 to 1.
        probability: f64,
    },
    /// Limits the bandwidth of each link from a peer to the process.
    Bandwidth {
        /// At least 1.
        kilobits_per_second: u32,
    },
    /// Delays everything between the process and its peers, in order, as a long link does.
    Slow {
        /// The final delay in each direction, 1 to 60,000 milliseconds.
        delay_ms: u32,
        /// How many milliseconds the delay takes to grow linearly from zero.
        #[serde(default)]
        ramp_ms: u32,
    },
    /// Makes every sync of the disk wait until this time has passed.
    Stall {
        /// 1 to 600,000 milliseconds.
        for_ms: u32,
    },
    /// Shuts the process down gracefully.
    Stop,
    /// Removes all faults.
    Heal,
}

/// The direction in which messages are blocked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Direction {
    /// Both directions.
    #[default]
    Both,
    /// Messages to the process.
    In,
    /// Messages from the process.
    Out,
}

impl Injection {
    /// Injects the fault into the process at this address, which needs `ENSEMBLE_FAULTS=on`.
    pub async fn inject(&self, connector: &Connector, address: &str) -> Result<(), InjectError> {
        let mut client = connect(connector, address).await?;
        let result = match self {
            Self::Pause { for_ms } => {
                let message = pb::SuspendRequest { period_ms: *for_ms };
                client.suspend(request(message, TIMEOUT)).await.map(drop)
            }
            Self::Kill | Self::PowerLoss => {
                let message = pb::CrashRequest { lose_unsynced_writes: *self == Self::PowerLoss };
                match client.crash(request(message, TIMEOUT)).await {
                    // A process that is killed does not respond.
                    Err(status) if status.code() != Code::Unimplemented => Ok(()),
                    response => response.map(drop),
                }
            }
            Self::Partition { peers, direction } => {
                let direction = match direction {
                    Direction::Both => pb::partition_request::Direction::Unspecified,
                    Direction::In => pb::partition_request::Direction::In,
                    Direction::Out => pb::partition_request::Direction::Out,
                };
                let message =
                    pb::PartitionRequest { peers: peers.clone(), direction: direction.into() };
                client.partition(request(message, TIMEOUT)).await.map(drop)
            }
            Self::Delay { min_ms, max_ms } => {
                let message = pb::DelayRequest { min_ms: *min_ms, max_ms: *max_ms };
                client.delay(request(message, TIMEOUT)).await.map(drop)
            }
            Self::Loss { probability } => {
                let message = pb::DropRequest { probability: *probability };
                client.drop(request(message, TIMEOUT)).await.map(drop)
            }
            Self::Bandwidth { kilobits_per_second } => {
                let kilobits_per_second = *kilobits_per_second;
                let message = pb::LimitBandwidthRequest { kilobits_per_second };
                client.limit_bandwidth(request(message, TIMEOUT)).await.map(drop)
            }
            Self::Slow { delay_ms, ramp_ms } => {
                let message = pb::SlowLinksRequest { delay_ms: *delay_ms, ramp_ms: *ramp_ms };
                client.slow_links(request(message, TIMEOUT)).await.map(drop)
            }
            Self::Stall { for_ms } => {
                let message = pb::StallDiskRequest { period_ms: *for_ms };
                client.stall_disk(request(message, TIMEOUT)).await.map(drop)
            }
            Self::Stop => client.stop(request(pb::StopRequest {}, TIMEOUT)).await.map(drop),
            Self::Heal => client.heal(request(pb::HealRequest {}, TIMEOUT)).await.map(drop),
        };
        result.map_err(InjectError::from)
    }
}

/// Removes all faults of a process. Returns how many messages they have blocked, dropped or
/// delayed.
pub async fn heal(connector: &Connector, address: &str) -> Result<u64, InjectError> {
    let mut client = connect(connector, address).await?;
    let response = client.heal(request(pb::HealRequest {}, TIMEOUT)).await;
    Ok(response?.into_inner().affected_messages)
}

/// Makes a process stop blocking these peers. Its other faults remain.
pub async fn unblock(
    connector: &Connector,
    address: &str,
    peers: Vec<String>,
) -> Result<(), InjectError> {
    let mut client = connect(connector, address).await?;
    client.unblock(request(pb::UnblockRequest { peers }, TIMEOUT)).await?;
    Ok(())
}

/// Returns the name of a process in [`Injection::Partition`], or `None` if it has no named peers.
pub async fn peer_name(
    connector: &Connector,
    address: &str,
) -> Result<Option<String>, InjectError> {
    let mut client = connect(connector, address).await?;
    let response = client.describe(request(pb::DescribeRequest {}, TIMEOUT)).await;
    Ok(response?.into_inner().peer_name)
}

async fn connect(connector: &Connector, address: &str) -> Result<Client, InjectError> {
    let channel = connector.connect(address, CONNECT_TIMEOUT).await;
    let channel = channel.map_err(|error| InjectError::Failed(format!("{error:#}")))?;
    Ok(FaultServiceClient::new(channel))
}

/// The reason why a process has not accepted a request about faults.
#[derive(Debug, thiserror::Error)]
pub enum InjectError {
    /// The process runs without fault injection, so it has no faults.
    #[error("fault injection is off")]
    FaultsAreOff,
    /// The process is unreachable, or has rejected the request.
    #[error("{0}")]
    Failed(String),
}

impl From<Status> for InjectError {
    fn from(status: Status) -> Self {
        if status.code() == Code::Unimplemented {
            Self::FaultsAreOff
        } else {
            Self::Failed(status.message().to_owned())
        }
    }
}
