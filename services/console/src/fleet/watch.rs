//! Watches the process at one address through its health and observe services.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use chassis::client::channel::{Channel, Connector};
use chassis::clock::timeout;
use chassis::telemetry::{PeerStatus, Reachability};
use command::is_of_system;
use command::watch::now;
use proto::ensemble::faults::v1::DescribeRequest;
use proto::ensemble::faults::v1::fault_service_client::FaultServiceClient;
use proto::ensemble::observe::v1::observe_service_client::ObserveServiceClient;
use proto::ensemble::observe::v1::watch_response::Payload;
use proto::ensemble::observe::v1::{LogLevel, PingRequest, WatchRequest, WatchResponse};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_stream::StreamExt as _;
use tonic::{Code, Status};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::RESTART_WINDOW;
use crate::limits::truncate_text;
use crate::messages::Health;
use crate::state::{EVENT_LIMIT, Identity, Update};
use crate::supervisor::Process;

/// The deadline of a connection attempt and of a request.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The retry interval while a process is expected to start.
const SHORT_RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The retry interval after [`RESTART_WINDOW`].
const LONG_RETRY_INTERVAL: Duration = Duration::from_secs(2);
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A process that takes longer to answer a ping is reported as unreachable.
const PING_TIMEOUT: Duration = Duration::from_secs(3);
/// If a ping leaves this late, the console is overloaded, and would mostly time its own delay.
const PING_LATENESS_LIMIT: Duration = Duration::from_millis(25);
/// The shortest time between two views of a node.
const VIEW_INTERVAL_MS: u32 = 50;
/// The longest time between two views, used in large clusters.
const LONG_VIEW_INTERVAL_MS: u32 = 2_000;
/// The largest view in bytes: ten times that of a node with hundreds of peers.
const VIEW_LIMIT: usize = 64 << 10;
/// The largest message in bytes. The console stops observing a process that exceeds it.
const MESSAGE_LIMIT: usize = 1 << 20;
/// The largest response of a health check, in bytes.
const HEALTH_LIMIT: usize = 4 << 10;
/// A response that is delayed for longer than this is reported as late.
const LAG_LIMIT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) address: Arc<str>,
    pub(crate) update: Update,
}

pub(super) struct Watcher {
    connector: Connector,
    service: Arc<str>,
    address: Arc<str>,
    reports: mpsc::Sender<Report>,
    view_interval_ms: u32,
    /// The only system to which the process may claim to belong, if it is not trusted.
    system: Option<String>,
    /// Notified when the process is identified. Earlier health reports would be ignored.
    identified: Notify,
    state: Mutex<HealthState>,
    reachability: Reachability,
    /// The process's entry there.
    status: Mutex<PeerStatus>,
    /// What the supervisor says about the process, if it has one.
    process: Option<watch::Receiver<Process>>,
    created: Instant,
}

#[derive(Debug, Default)]
struct HealthState {
    /// The status of the process as a whole.
    overall: Option<Health>,
    /// Whether the services of the role are ready. `None` if the role does not report it.
    ready: Option<bool>,
    /// When the process last sent an update.
    heard: Option<Instant>,
    /// Whether it has stopped responding, although its connection is still open.
    is_silent: bool,
}

impl HealthState {
    fn health(&self) -> Option<Health> {
        let overall = if self.is_silent { Health::Unreachable } else { self.overall? };
        let is_not_ready = overall == Health::Serving && self.ready == Some(false);
        Some(if is_not_ready { Health::NotServing } else { overall })
    }
}

/// Measures how far the console has fallen behind a stream, without synchronized clocks.
#[derive(Default)]
struct Lag {
    /// When the last response arrived, and the uptime of the process when it was sent.
    last: Option<(Instant, Duration)>,
    behind: Duration,
}

impl Lag {
    /// Records a response, and returns whether it is late.
    fn record(&mut self, now: Instant, uptime: Duration) -> bool {
        if let Some((arrived, sent)) = self.last.replace((now, uptime)) {
            // Without the discount, clock drift would add up until every response seemed late.
            let waited = (now - arrived).mul_f64(0.999);
            self.behind = (self.behind + waited).saturating_sub(uptime.saturating_sub(sent));
        }
        LAG_LIMIT < self.behind
    }
}

impl Watcher {
    pub(super) fn new(
        connector: &Connector,
        service: &Arc<str>,
        address: Arc<str>,
        reports: &mpsc::Sender<Report>,
    ) -> Self {
        Self {
            connector: connector.clone(),
            service: service.clone(),
            address,
            reports: reports.clone(),
            view_interval_ms: VIEW_INTERVAL_MS,
            system: None,
            identified: Notify::new(),
            state: Mutex::default(),
            reachability: Reachability::default(),
            status: Mutex::default(),
            process: None,
            created: Instant::now(),
        }
    }

    /// Requests views less often when many processes are watched. A node's view grows with its
    /// number of peers, so the total cost grows quadratically.
    pub(super) fn among(self, processes: usize) -> Self {
        let interval_ms = (processes as u32).saturating_pow(2) / 4;
        Self {
            view_interval_ms: interval_ms.clamp(VIEW_INTERVAL_MS, LONG_VIEW_INTERVAL_MS),
            ..self
        }
    }

    /// Watches a service of the supervisor. It ignores another user's process, which may have taken
    /// the port of a stopped service.
    pub(super) fn supervised(self, process: watch::Receiver<Process>) -> Self {
        Self { connector: self.connector.to_own_user(), process: Some(process), ..self }
    }

    /// Watches the process, and connects again whenever the connection ends.
    pub(super) async fn run(mut self, reachability: Reachability) {
        self.reachability = reachability;
        let mut lost = None;
        loop {
            if self.connect_and_watch().await {
                lost = Some(Instant::now());
            }
            tokio::time::sleep(retry_interval(lost.map(|lost| lost.elapsed()))).await;
        }
    }

    /// Watches a node's peer until the connection ends. Anyone can join an open system, so the peer
    /// must have a role in the system that its service is named after. Otherwise it could pose as a
    /// task master, and the console would send it the tasks token.
    pub(super) async fn run_once(mut self) {
        self.system = self.service.split('-').next().map(str::to_owned);
        self.connect_and_watch().await;
    }

    /// Returns whether there was a connection.
    async fn connect_and_watch(&self) -> bool {
        let connection = self.connector.connect(&self.address, TIMEOUT).await;
        let is_connected = connection.is_ok();
        if let Ok(channel) = connection {
            self.watch_connection(channel).await;
        }
        self.report_unreachable();
        self.report(Update::Health(Health::Unreachable)).await;
        is_connected
    }

    async fn update_health(&self, change: impl FnOnce(&mut HealthState)) {
        let health = {
            let mut state = self.state();
            change(&mut state);
            state.health()
        };
        if let Some(health) = health {
            self.report(Update::Health(health)).await;
        }
    }

    async fn report(&self, update: Update) {
        // An error means that the console is shutting down.
        let _ = self.reports.send(Report { address: self.address.clone(), update }).await;
    }

    /// Reports on the process until the connection ends.
    async fn watch_connection(&self, channel: Channel) {
        self.update_health(|state| *state = HealthState::default()).await;
        let observing = async {
            match self.observe(channel.clone()).await {
                // The process has no observe service: only its health is known.
                Err(status) if status.code() == Code::Unimplemented => {
                    self.identify_by_service().await;
                    std::future::pending().await
                }
                // A retry would receive the same large message: only the health remains.
                Err(status) if status.code() == Code::OutOfRange => {
                    let limit = MESSAGE_LIMIT >> 10;
                    let text =
                        format!("sent more than {limit} KiB at once, so only its health is shown");
                    self.report(Update::Event(text)).await;
                    std::future::pending().await
                }
                Ok(()) | Err(_) => (),
            }
        };
        tokio::select! {
            () = observing => (),
            () = self.watch_health(channel.clone()) => (),
            () = self.ping(channel.clone()) => (),
        }
    }

    fn state(&self) -> MutexGuard<'_, HealthState> {
        self.state.lock().expect("the lock is not poisoned")
    }

    fn status(&self) -> MutexGuard<'_, PeerStatus> {
        self.status.lock().expect("the lock is not poisoned")
    }

    /// Reports a process that has answered before, or that the supervisor should have started by
    /// now. The other entries of `CONSOLE_NODES` mostly belong to systems that aren't running.
    fn report_unreachable(&self) {
        let mut status = self.status();
        match self.process.as_ref().map(|process| *process.borrow()) {
            Some(Process::Finished) => *status = PeerStatus::default(),
            Some(_) if RESTART_WINDOW < self.created.elapsed() => {
                *status = self.reachability.peer(&self.service);
            }
            Some(_) | None => (),
        }
        status.set_reachable(false);
    }

    /// Reports in the console's metrics whether the process responds. A server without peers has no
    /// other witness.
    async fn ping(&self, channel: Channel) {
        let mut client =
            ObserveServiceClient::new(channel.clone()).max_decoding_message_size(HEALTH_LIMIT);
        let mut due = Instant::now();
        loop {
            tokio::time::sleep_until(due).await;
            let sent = Instant::now();
            let response = timeout(PING_TIMEOUT, client.ping(PingRequest {})).await;
            let is_late = response.is_err();
            match response {
                Ok(Ok(response)) => {
                    let status = self.reachability.peer(&response.get_ref().instance);
                    if sent - due < PING_LATENESS_LIMIT {
                        status.record_round_trip(sent.elapsed());
                    } else {
                        status.set_reachable(true);
                    }
                    *self.status() = status;
                }
                Ok(Err(status)) if status.code() == Code::Unimplemented => {
                    *self.status() = PeerStatus::default();
                    std::future::pending().await
                }
                Ok(Err(_)) | Err(_) => self.report_unreachable(),
            }
            let is_silent = is_late && self.is_silent_since(sent, channel.clone()).await;
            if is_silent != self.state().is_silent {
                self.update_health(|state| state.is_silent = is_silent).await;
            }
            due = Instant::now() + PING_INTERVAL;
        }
    }

    /// Whether a late ping means that the process is out of reach. Its connection takes half a
    /// minute to break when a link fails. But a ping is also late on a full link, where updates
    /// still arrive, and under an injected fault, which doesn't affect health checks.
    async fn is_silent_since(&self, since: Instant, channel: Channel) -> bool {
        let mut client = HealthClient::new(channel).max_decoding_message_size(HEALTH_LIMIT);
        // The supervisor reports on its own processes, which have no link that could fail.
        self.process.is_none()
            && timeout(TIMEOUT, client.check(HealthCheckRequest::default())).await.is_err()
            && self.state().heard < Some(since)
    }

    /// Reports the views, events, logs and spans of the process until the stream ends.
    async fn observe(&self, channel: Channel) -> Result<(), Status> {
        let mut client =
            ObserveServiceClient::new(channel.clone()).max_decoding_message_size(MESSAGE_LIMIT);
        let interval_ms = Some(self.view_interval_ms);
        let logs = LogLevel::Debug.into();
        let request = WatchRequest { interval_ms, traffic: true, logs, spans: true };
        let mut responses = client.watch(request).await?.into_inner();
        let mut is_identified = false;
        let mut lag = Lag::default();
        while let Some(response) = responses.next().await {
            let response = response?;
            self.state().heard = Some(Instant::now());
            if !is_identified {
                if self.system.as_ref().is_some_and(|name| !is_of_system(&response.role, name)) {
                    return Err(Status::permission_denied("the peer belongs to another system"));
                }
                is_identified = true;
                self.identify(&response, channel.clone()).await;
            }
            if lag.record(Instant::now(), Duration::from_micros(response.since_start_us)) {
                self.report(Update::Late).await;
            }
            let update = match response.payload {
                Some(Payload::View(view)) if view.len() > VIEW_LIMIT => {
                    let size = view.len() >> 10;
                    let limit = VIEW_LIMIT >> 10;
                    Update::Event(format!(
                        "sent a view of {size} KiB, which exceeds the limit of {limit} KiB"
                    ))
                }
                Some(Payload::View(view)) => Update::View(view),
                Some(Payload::Event(event)) => Update::Event(truncate_text(event, EVENT_LIMIT)),
                Some(Payload::Traffic(traffic)) => {
                    self.report(Update::Linked(traffic.linked.into_iter().collect())).await;
                    Update::Traffic(response.since_start_us, traffic.sent.into_iter().collect())
                }
                Some(Payload::Faults(faults)) => {
                    Update::Faults(serde_json::from_str(&faults).unwrap_or_default())
                }
                Some(Payload::Waiting(text)) => Update::Waiting(truncate_text(text, EVENT_LIMIT)),
                Some(Payload::Log(line)) => Update::Log(line),
                Some(Payload::MissedLogs(lines)) => Update::MissedLogs(lines),
                Some(Payload::Spans(batch)) => Update::Spans(batch),
                Some(Payload::Ready(ready)) => {
                    self.update_health(|state| state.ready = Some(ready)).await;
                    continue;
                }
                Some(Payload::Missed(events)) => {
                    Update::Event(format!("{events} events were missed"))
                }
                None => continue,
            };
            self.report(update).await;
        }
        Ok(())
    }

    /// Reports the identity of the process, and whether it supports faults.
    async fn identify(&self, response: &WatchResponse, channel: Channel) {
        let uptime = Duration::from_micros(response.since_start_us);
        let role = response.role.clone();
        let name = response.node.clone();
        let started = Some(now().saturating_sub(uptime.as_millis() as u64));
        let target = self.service.to_string();
        let is_textbook = response.is_textbook;
        self.report(Update::Identity(Identity { target, role, name, started, is_textbook })).await;
        self.identified.notify_one();
        self.report(describe_faults(channel).await).await;
    }

    /// Identifies a process without an observe service by its service name, such as
    /// `chord-registry`.
    async fn identify_by_service(&self) {
        let name = self.service.split_once('-').map_or(&*self.service, |(_, name)| name);
        let role = self.service.to_string();
        let name = name.to_owned();
        let target = self.service.to_string();
        self.report(Update::Identity(Identity { target, role, name, ..Identity::default() })).await;
        self.identified.notify_one();
    }

    /// Reports the health until the stream ends.
    async fn watch_health(&self, channel: Channel) {
        let mut client = HealthClient::new(channel).max_decoding_message_size(HEALTH_LIMIT);
        let request = HealthCheckRequest { service: String::new() };
        let Ok(response) = client.watch(request).await else { return };
        let mut responses = response.into_inner();
        self.identified.notified().await;
        while let Some(Ok(response)) = responses.next().await {
            let health = match response.status() {
                ServingStatus::Serving => Health::Serving,
                ServingStatus::Unknown
                | ServingStatus::NotServing
                | ServingStatus::ServiceUnknown => Health::NotServing,
            };
            self.update_health(|state| state.overall = Some(health)).await;
        }
    }
}

/// The time until the next connection attempt; `lost` is the time since the connection was lost.
fn retry_interval(lost: Option<Duration>) -> Duration {
    if lost.is_some_and(|lost| lost >= RESTART_WINDOW) {
        LONG_RETRY_INTERVAL
    } else {
        SHORT_RETRY_INTERVAL
    }
}

/// Asks which faults the process accepts. A late response does not mean that it accepts none.
async fn describe_faults(channel: Channel) -> Update {
    let request = chassis::client::request(DescribeRequest {}, TIMEOUT);
    let (is_on, has_peers) = match FaultServiceClient::new(channel).describe(request).await {
        Ok(response) => (true, response.get_ref().peer_name.is_some()),
        Err(status) => (status.code() != Code::Unimplemented, false),
    };
    Update::FaultsEnabled { is_on, has_peers }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use proto::ensemble::observe::v1::PingResponse;
    use proto::ensemble::observe::v1::observe_service_server::{
        ObserveService, ObserveServiceServer,
    };
    use tokio::net::{TcpListener, TcpStream};
    use tonic::transport::Server;
    use tonic::transport::server::TcpIncoming;
    use tonic::{Request, Response};

    use super::*;

    #[test]
    fn lost_processes_are_retried_less_often_after_the_restart_window() {
        let seconds = |lost: u64| retry_interval(Some(Duration::from_secs(lost)));
        assert_eq!([retry_interval(None), seconds(0), seconds(29)], [SHORT_RETRY_INTERVAL; 3]);
        assert_eq!([seconds(30), seconds(3_600)], [LONG_RETRY_INTERVAL; 2]);
    }

    #[test]
    fn backlog_makes_responses_late_but_silence_and_clock_drift_do_not() {
        let start = Instant::now();
        let mut lag = Lag::default();
        let mut is_late = |sent, arrived| {
            lag.record(start + Duration::from_secs(arrived), Duration::from_secs(sent))
        };
        assert!(!is_late(100, 0) && !is_late(160, 60));
        assert!(is_late(161, 70) && is_late(165, 70));
        assert!(!is_late(170, 70));
        assert!(!is_late(100_100, 100_010), "the clocks differ by 10 s after a day");
    }

    #[test]
    fn process_that_is_not_ready_is_not_serving() {
        let health = |overall, ready| {
            HealthState { overall: Some(overall), ready, ..HealthState::default() }.health()
        };
        for ready in [None, Some(true)] {
            assert_eq!(health(Health::Serving, ready), Some(Health::Serving));
        }
        assert_eq!(health(Health::Serving, Some(false)), Some(Health::NotServing));
        assert_eq!(health(Health::NotServing, Some(true)), Some(Health::NotServing));
    }

    /// Sends a view that is too large to be kept, and then one that is too large to be received.
    struct Hostile;

    #[tonic::async_trait]
    impl ObserveService for Hostile {
        type WatchStream =
            tokio_stream::Iter<std::array::IntoIter<Result<WatchResponse, Status>, 2>>;

        async fn ping(&self, _: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
            Ok(Response::new(PingResponse::default()))
        }

        async fn watch(
            &self,
            _: Request<WatchRequest>,
        ) -> Result<Response<Self::WatchStream>, Status> {
            let views = [VIEW_LIMIT + 1, MESSAGE_LIMIT].map(|length| {
                let payload = Some(Payload::View("x".repeat(length)));
                Ok(WatchResponse {
                    payload,
                    role: "task-master".to_owned(),
                    ..WatchResponse::default()
                })
            });
            Ok(Response::new(tokio_stream::iter(views)))
        }
    }

    fn hostile_watcher() -> (Watcher, mpsc::Receiver<Report>) {
        let incoming = TcpIncoming::bind("127.0.0.1:0".parse().expect("an address"));
        let incoming = incoming.expect("a port");
        let address = incoming.local_addr().expect("it is bound").to_string();
        let (_reporter, health) = tonic_health::server::health_reporter();
        let server = Server::builder().add_service(health);
        let server = server.add_service(ObserveServiceServer::new(Hostile));
        tokio::spawn(server.serve_with_incoming(incoming));
        let (reports, received) = mpsc::channel(16);
        let connector = Connector::new(None);
        (Watcher::new(&connector, &"raft-1".into(), address.into(), &reports), received)
    }

    #[tokio::test]
    async fn discovered_peer_cannot_pose_as_a_node_of_another_system() {
        let (watcher, mut received) = hostile_watcher();
        tokio::spawn(watcher.run_once());
        while let Some(report) = received.recv().await {
            assert!(!matches!(report.update, Update::Identity(_)), "{report:?}");
        }
    }

    #[tokio::test]
    async fn process_behind_a_dead_link_is_unreachable_until_the_link_returns() {
        let (mut watcher, mut received) = hostile_watcher();
        let mut server = TcpStream::connect(&*watcher.address).await.expect("a connection");
        let link = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        watcher.address = link.local_addr().expect("it is bound").to_string().into();
        tokio::spawn(watcher.run(Reachability::default()));
        let (mut client, _) = link.accept().await.expect("a connection");
        // The link carries data only while this is polled. A new connection would never work.
        let mut carrying = pin!(tokio::io::copy_bidirectional(&mut client, &mut server));
        for expected in [Health::Serving, Health::Unreachable, Health::Serving] {
            let is_expected =
                |update| matches!(update, Update::Health(health) if health == expected);
            let reported =
                async { while !is_expected(received.recv().await.expect("a report").update) {} };
            tokio::select! {
                () = reported => (),
                _ = &mut carrying, if expected == Health::Serving => panic!("the link has closed"),
                () = tokio::time::sleep(Duration::from_secs(25)) => panic!("not {expected:?}"),
            }
        }
    }

    #[tokio::test]
    async fn large_views_are_ignored() {
        let (watcher, mut received) = hostile_watcher();
        tokio::spawn(watcher.run(Reachability::default()));
        let mut events = Vec::new();
        while events.len() < 2 {
            let report = tokio::time::timeout(Duration::from_secs(60), received.recv()).await;
            if let Update::Event(text) = report.expect("in time").expect("it continues").update {
                events.push(text);
            }
        }
        let expected = [
            "sent a view of 64 KiB, which exceeds the limit of 64 KiB",
            "sent more than 1024 KiB at once, so only its health is shown",
        ];
        assert_eq!(events, expected);
    }
}
