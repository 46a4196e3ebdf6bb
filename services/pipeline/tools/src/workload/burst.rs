//! The overload fault: more clients and more long numbers than a worker accepts, and more
//! registrations than the registry can write before the heartbeats behind them are late.

use std::time::Duration;

use fault_test::{BURST_TIMEOUT, Burst, Client, Failure, Reply, Wave, at_once};
use pipeline::State;
use proto::ensemble::membership::v1::membership_service_client::MembershipServiceClient;
use proto::ensemble::membership::v1::{DeregisterRequest, Member, RegisterRequest};
use tokio::time::sleep;

use super::{is_rejection, registry, request_square};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) static BURST: Burst = Burst {
    waves: &[
        Wave {
            count: 5_000,
            what: "short numbers",
            send: |client, count| Box::pin(assign(client, count, 2)),
        },
        Wave {
            count: 1_000,
            what: "numbers of 100,000 digits",
            send: |client, count| Box::pin(assign(client, count, 100_000)),
        },
        Wave {
            count: 1_000,
            what: "registrations of 2 KiB",
            send: |client, count| Box::pin(register(client, count)),
        },
    ],
    memory_mib: 768,
};

/// Sends one worker numbers such as 999, whose square is 998001.
async fn assign(client: Client, count: usize, digits: usize) -> Result<Vec<Reply>, Failure> {
    let address = client.other_addresses("pipeline-worker", "port").await?.remove(0);
    let request = |_| {
        let address = address.clone();
        async move {
            let square = || format!("{}8{}1", "9".repeat(digits - 1), "0".repeat(digits - 1));
            match request_square(&address, &"9".repeat(digits)).await {
                Ok(response) if is_rejection(&response) => Reply::Rejected,
                Ok(response) if response == square() => Reply::Served,
                Ok(response) => Reply::Wrong(format!("the response is '{response:.100}'")),
                Err(error) => Reply::Wrong(error.to_string()),
            }
        }
    };
    while_members_stay_alive(&client, at_once(count, request)).await
}

/// Registers members and removes them again. Our own client would retry a broken connection.
async fn register(client: Client, count: usize) -> Result<Vec<Reply>, Failure> {
    let address = client.addresses("pipeline-registry").remove(0);
    let channel = client.connector().connect(&address, BURST_TIMEOUT).await?;
    let request = |number| {
        let mut registry = MembershipServiceClient::new(channel.clone());
        let id = format!("test-{}-{number}", client.run());
        let address = "a".repeat(2_048);
        let member = Member { id: id.clone(), address, ttl_ms: 60_000, ..Member::default() };
        let exchange = async move {
            let registered = registry.register(RegisterRequest { member: Some(member) }).await?;
            let registration = registered.into_inner().registration;
            registry.deregister(DeregisterRequest { id, registration }).await
        };
        async { exchange.await.map_or_else(Reply::from, |_| Reply::Served) }
    };
    while_members_stay_alive(&client, at_once(count, request)).await
}

/// Awaits the replies. Fails if the registry meanwhile lists a further member as failed.
async fn while_members_stay_alive(
    client: &Client,
    replies: impl Future<Output = Vec<Reply>>,
) -> Result<Vec<Reply>, Failure> {
    let registry = registry(client)?;
    let earlier = registry.members().await?;
    let find_failed = async {
        loop {
            sleep(POLL_INTERVAL).await;
            let mut members = registry.members().await.unwrap_or_default().into_iter();
            if let Some(failed) =
                members.find(|it| it.state == State::Failed && !earlier.contains(it))
            {
                return failed.id;
            }
        }
    };
    tokio::select! {
        replies = replies => Ok(replies),
        id = find_failed => Err(Failure::new(format!("the registry took {id} for failed"))),
    }
}
