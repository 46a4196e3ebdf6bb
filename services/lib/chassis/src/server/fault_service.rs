//! `ensemble.faults.v1.FaultService`, which injects faults into this process. `ENSEMBLE_FAULTS`
//! says who may use it.

use std::process;
use std::sync::Arc;
use std::time::Duration;

use proto::ensemble::faults::v1::fault_service_server::FaultService;
use proto::ensemble::faults::v1::partition_request::Direction;
use proto::ensemble::faults::v1::{
    CrashRequest, CrashResponse, DelayRequest, DelayResponse, DescribeRequest, DescribeResponse,
    DropRequest, DropResponse, HealRequest, HealResponse, LimitBandwidthRequest,
    LimitBandwidthResponse, PartitionRequest, PartitionResponse, SlowLinksRequest,
    SlowLinksResponse, StallDiskRequest, StallDiskResponse, StopRequest, StopResponse,
    SuspendRequest, SuspendResponse, UnblockRequest, UnblockResponse,
};
use protocol::NodeId;
use tonic::{Request, Response, Status};
use tracing::warn;

use crate::base::disk;
use crate::base::platform::{Signal, send_signal};
use crate::base::status::{RpcResult, invalid};
use crate::client::inject::{self, Injection};
use crate::driver::faults::InjectedFaults;

/// Returns the id of the peer with this name.
pub(crate) type PeerNames = Arc<dyn Fn(&str) -> Option<NodeId> + Send + Sync>;

pub(crate) struct FaultInjector {
    pub(crate) faults: InjectedFaults,
    /// The name of this process and the ids of its peers, if it runs a protocol.
    pub(crate) names: Option<(String, PeerNames)>,
}

impl FaultInjector {
    fn require_peer_links(&self) -> Result<(), Status> {
        let reason = "this process has no peer links that could be slowed; use a delay instead";
        self.names.as_ref().map(drop).ok_or_else(|| Status::failed_precondition(reason))
    }
}

fn period(period_ms: u32) -> Result<Duration, Status> {
    if !(1..=600_000).contains(&period_ms) {
        return Err(invalid("period_ms", "must be between 1 and 600,000"));
    }
    Ok(Duration::from_millis(u64::from(period_ms)))
}

#[tonic::async_trait]
impl FaultService for FaultInjector {
    async fn describe(&self, _: Request<DescribeRequest>) -> RpcResult<DescribeResponse> {
        let peer_name = self.names.as_ref().map(|(name, _)| name.clone());
        Ok(Response::new(DescribeResponse { peer_name }))
    }

    async fn suspend(&self, request: Request<SuspendRequest>) -> RpcResult<SuspendResponse> {
        self.faults.pause(period(request.get_ref().period_ms)?);
        Ok(Response::new(SuspendResponse {}))
    }

    async fn partition(&self, request: Request<PartitionRequest>) -> RpcResult<PartitionResponse> {
        let request = request.into_inner();
        let find_peer = |name: &String| {
            let id = self.names.as_ref().and_then(|(_, find)| find(name));
            id.ok_or_else(|| invalid("peers", format!("unknown peer '{name}'")))
        };
        let peers = request.peers.iter().map(find_peer).collect::<Result<Vec<_>, _>>()?;
        let direction = match request.direction() {
            Direction::Unspecified => inject::Direction::Both,
            Direction::In => inject::Direction::In,
            Direction::Out => inject::Direction::Out,
        };
        self.faults.inject(Injection::Partition { peers: request.peers, direction }, &peers);
        Ok(Response::new(PartitionResponse {}))
    }

    async fn delay(&self, request: Request<DelayRequest>) -> RpcResult<DelayResponse> {
        let DelayRequest { min_ms, max_ms } = *request.get_ref();
        if min_ms > max_ms || max_ms > 60_000 {
            return Err(invalid("max_ms", "must be between min_ms and 60,000"));
        }
        self.faults.inject(Injection::Delay { min_ms, max_ms }, &[]);
        Ok(Response::new(DelayResponse {}))
    }

    async fn drop(&self, request: Request<DropRequest>) -> RpcResult<DropResponse> {
        let probability = request.get_ref().probability;
        if !(0.0..=1.0).contains(&probability) {
            return Err(invalid("probability", "must be between 0 and 1"));
        }
        self.faults.inject(Injection::Loss { probability }, &[]);
        Ok(Response::new(DropResponse {}))
    }

    async fn limit_bandwidth(
        &self,
        request: Request<LimitBandwidthRequest>,
    ) -> RpcResult<LimitBandwidthResponse> {
        let kilobits_per_second = request.get_ref().kilobits_per_second;
        if kilobits_per_second == 0 {
            return Err(invalid("kilobits_per_second", "must be at least 1"));
        }
        self.require_peer_links()?;
        self.faults.inject(Injection::Bandwidth { kilobits_per_second }, &[]);
        Ok(Response::new(LimitBandwidthResponse {}))
    }

    async fn slow_links(&self, request: Request<SlowLinksRequest>) -> RpcResult<SlowLinksResponse> {
        let SlowLinksRequest { delay_ms, ramp_ms } = *request.get_ref();
        if !(1..=60_000).contains(&delay_ms) {
            return Err(invalid("delay_ms", "must be between 1 and 60,000"));
        }
        self.require_peer_links()?;
        self.faults.inject(Injection::Slow { delay_ms, ramp_ms }, &[]);
        Ok(Response::new(SlowLinksResponse {}))
    }

    async fn stall_disk(&self, request: Request<StallDiskRequest>) -> RpcResult<StallDiskResponse> {
        let for_ms = request.get_ref().period_ms;
        period(for_ms)?;
        self.faults.inject(Injection::Stall { for_ms }, &[]);
        Ok(Response::new(StallDiskResponse {}))
    }

    async fn stop(&self, _: Request<StopRequest>) -> RpcResult<StopResponse> {
        warn!("fault: stop");
        let signaled = send_signal(process::id(), Signal::Terminate);
        signaled.map_err(|error| {
            Status::internal(format!("the process cannot signal itself: {error}"))
        })?;
        Ok(Response::new(StopResponse {}))
    }

    async fn heal(&self, _: Request<HealRequest>) -> RpcResult<HealResponse> {
        warn!("fault: healed");
        let affected_messages = self.faults.heal() + disk::heal_stall();
        Ok(Response::new(HealResponse { affected_messages }))
    }

    async fn unblock(&self, request: Request<UnblockRequest>) -> RpcResult<UnblockResponse> {
        for peer in &request.get_ref().peers {
            let id = self.names.as_ref().and_then(|(_, find)| find(peer));
            if id.is_some_and(|id| self.faults.unblock(id, peer)) {
                warn!(%peer, "fault: partition healed");
            }
        }
        Ok(Response::new(UnblockResponse {}))
    }

    async fn crash(&self, request: Request<CrashRequest>) -> RpcResult<CrashResponse> {
        if request.get_ref().lose_unsynced_writes {
            warn!("fault: power loss");
            disk::lose_power();
        }
        warn!("fault: kill");
        process::exit(137);
    }
}
