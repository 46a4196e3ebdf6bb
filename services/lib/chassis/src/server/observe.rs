//! `ensemble.observe.v1.ObserveService`, which all roles share: streams the view, events, traffic,
//! log and spans of a process.

use std::mem::discriminant;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use proto::ensemble::observe::v1::observe_service_server::ObserveService;
use proto::ensemble::observe::v1::watch_response::Payload;
use proto::ensemble::observe::v1::{
    LogLevel, PingRequest, PingResponse, Traffic as TrafficReport, WatchRequest, WatchResponse,
};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};

use crate::base::advice::{self, Runtime};
use crate::context::Chassis;
use crate::telemetry::log_stream::LogSubscription;

/// Responses buffered for each watcher.
const RESPONSE_LIMIT: usize = 16;
const WATCHER_LIMIT: usize = 64;
const TRAFFIC_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the view of a process as JSON, or `None` if the process is ending.
pub(crate) type ViewRequest =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Option<serde_json::Value>> + Send>> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Observer {
    pub(crate) chassis: Chassis,
    pub(crate) node: String,
    pub(crate) started: Instant,
    pub(crate) request_view: ViewRequest,
    /// The readiness of each service that has one.
    pub(crate) ready: Vec<watch::Receiver<bool>>,
}

#[tonic::async_trait]
impl ObserveService for Observer {
    type WatchStream = ReceiverStream<Result<WatchResponse, Status>>;

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let WatchRequest { interval_ms, traffic, logs, spans } = request.into_inner();
        let interval = interval_ms.unwrap_or(100);
        if interval > 60_000 {
            let reason = format!("interval_ms must be at most 60,000, but is {interval}");
            return Err(Status::invalid_argument(reason));
        }
        let min_level = LogLevel::try_from(logs).map_err(|_| {
            Status::invalid_argument(format!("logs must be a LogLevel, but is {logs}"))
        })?;
        if self.chassis.events.subscriber_count() >= WATCHER_LIMIT {
            let reason = format!("there are already {WATCHER_LIMIT} watchers; close one");
            return Err(Status::resource_exhausted(reason));
        }
        let (responses, receiver) = mpsc::channel(RESPONSE_LIMIT);
        let Chassis { events, logs, telemetry, shutdown, .. } = &self.chassis;
        let watcher = Watcher {
            observer: self.clone(),
            events: events.subscribe(),
            wants_traffic: traffic,
            logs: (min_level != LogLevel::Unspecified).then(|| logs.watch(min_level)),
            spans: spans.then(|| telemetry.subscribe_to_spans()),
            known: vec![
                Payload::Faults("[]".into()),
                Payload::Waiting(String::new()),
                Payload::Traffic(TrafficReport::default()),
            ],
            responses,
        };
        let mut shutdown = shutdown.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = shutdown.requested() => (),
                () = watcher.watch(Duration::from_millis(u64::from(interval.max(10)))) => (),
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn ping(&self, _: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        self.chassis.faults.delay_client_ping().await;
        Ok(Response::new(PingResponse {
            instance: self.chassis.telemetry.instance().to_owned(),
            role: self.chassis.role.to_owned(),
            node: self.node.clone(),
            is_started_by_hand: matches!(advice::runtime(), Runtime::ByHand { .. }),
            twins: Some(self.chassis.waiting.twins.borrow().clone()),
        }))
    }
}

struct Watcher {
    observer: Observer,
    events: broadcast::Receiver<Arc<str>>,
    wants_traffic: bool,
    /// `None` if it was not requested.
    logs: Option<LogSubscription>,
    /// `None` if they were not requested.
    spans: Option<broadcast::Receiver<Bytes>>,
    /// The state that the watcher has been sent or assumes, with at most one payload of each kind.
    known: Vec<Payload>,
    responses: mpsc::Sender<Result<WatchResponse, Status>>,
}

impl Watcher {
    /// Sends changes until the watcher disconnects or the process ends.
    async fn watch(mut self, interval: Duration) {
        let ticks = [interval, interval, TRAFFIC_INTERVAL].map(|interval| {
            let mut ticks = tokio::time::interval(interval);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        });
        let [mut view_ticks, mut ready_ticks, mut traffic_ticks] = ticks;
        loop {
            let payload = tokio::select! {
                biased;
                () = self.responses.closed() => return,
                event = self.events.recv() => match event {
                    Ok(event) => Some(Payload::Event(event.to_string())),
                    Err(RecvError::Lagged(missed)) => Some(Payload::Missed(missed)),
                    Err(RecvError::Closed) => return,
                },
                _ = view_ticks.tick() => match self.changed_faults() {
                    // They come before a view, which may show their effect.
                    Some(faults) => Some(faults),
                    None => {
                        let Some(view) = (self.observer.request_view)().await else { return };
                        self.changed(Payload::View(view.to_string()))
                    }
                },
                _ = ready_ticks.tick() => {
                    let waiting = Payload::Waiting(self.observer.chassis.waiting.text());
                    self.changed_readiness().or_else(|| self.changed(waiting))
                }
                _ = traffic_ticks.tick(), if self.wants_traffic => self.changed_traffic(),
                batch = next_spans(&mut self.spans) => batch,
                line = next_log_line(&mut self.logs) => Some(line),
            };
            let Observer { chassis, node, started, .. } = &self.observer;
            let response = WatchResponse {
                role: chassis.role.into(),
                node: node.clone(),
                since_start_us: started.elapsed().as_micros() as u64,
                is_textbook: chassis.common.textbook,
                payload,
            };
            if response.payload.is_some() && self.responses.send(Ok(response)).await.is_err() {
                return;
            }
        }
    }

    /// Returns a part of the process's state, unless the watcher already knows it.
    fn changed(&mut self, state: Payload) -> Option<Payload> {
        if self.known.contains(&state) {
            return None;
        }
        self.known.retain(|known| discriminant(known) != discriminant(&state));
        self.known.push(state.clone());
        Some(state)
    }

    fn changed_faults(&mut self) -> Option<Payload> {
        let faults = serde_json::to_string(&self.observer.chassis.faults.injections()).ok()?;
        self.changed(Payload::Faults(faults))
    }

    fn changed_readiness(&mut self) -> Option<Payload> {
        let is_ready = self.observer.ready.iter().map(|ready| *ready.borrow()).min()?;
        self.changed(Payload::Ready(is_ready))
    }

    fn changed_traffic(&mut self) -> Option<Payload> {
        let traffic = &self.observer.chassis.traffic;
        let sent = traffic.sent().into_iter().collect();
        self.changed(Payload::Traffic(TrafficReport { sent, linked: traffic.linked().collect() }))
    }
}

/// Returns `None` if the watcher has missed some.
async fn next_spans(spans: &mut Option<broadcast::Receiver<Bytes>>) -> Option<Payload> {
    match spans {
        Some(spans) => spans.recv().await.ok().map(Payload::Spans),
        None => std::future::pending().await,
    }
}

async fn next_log_line(logs: &mut Option<LogSubscription>) -> Payload {
    match logs {
        Some(logs) => logs.next().await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio_stream::StreamExt as _;
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    fn observer() -> Observer {
        Observer {
            chassis: Chassis::for_test(),
            node: "A".into(),
            started: Instant::now(),
            request_view: Arc::new(|| Box::pin(async { Some(json!({ "idle": true })) })),
            ready: Vec::new(),
        }
    }

    async fn watch(
        observer: &Observer,
        request: WatchRequest,
    ) -> Result<ReceiverStream<Result<WatchResponse, Status>>, Status> {
        observer.watch(Request::new(request)).await.map(Response::into_inner)
    }

    async fn next_payload(stream: &mut ReceiverStream<Result<WatchResponse, Status>>) -> Payload {
        let next = tokio::time::timeout(Duration::from_secs(60), stream.next());
        let next = next.await.expect("in time").expect("the stream is open").expect("a response");
        assert_eq!((&*next.role, &*next.node), ("test-node", "A"));
        next.payload.expect("a payload")
    }

    #[tokio::test]
    async fn traffic_is_sent_only_on_request() {
        let observer = observer();
        let request = WatchRequest { traffic: true, ..WatchRequest::default() };
        let mut subscribed = watch(&observer, request).await.unwrap();
        let mut without_traffic = watch(&observer, WatchRequest::default()).await.unwrap();
        for stream in [&mut subscribed, &mut without_traffic] {
            assert!(matches!(next_payload(stream).await, Payload::View(_)));
        }
        observer.chassis.traffic.to("B").count();
        let report = TrafficReport { sent: [("B".into(), 1)].into(), ..TrafficReport::default() };
        assert_eq!(next_payload(&mut subscribed).await, Payload::Traffic(report));
        observer.chassis.events.publish("it goes on");
        assert!(matches!(next_payload(&mut without_traffic).await, Payload::Event(_)));
    }

    #[tokio::test]
    async fn watcher_receives_changes_of_readiness() {
        let one = watch::Sender::new(false);
        let other = watch::Sender::new(true);
        let ready = [&one, &other].map(watch::Sender::subscribe).into();
        let observer = Observer { ready, ..observer() };
        let mut subscribed = watch(&observer, WatchRequest::default()).await.unwrap();
        assert!(matches!(next_payload(&mut subscribed).await, Payload::View(_)));
        assert_eq!(next_payload(&mut subscribed).await, Payload::Ready(false));
        one.send_replace(true);
        assert_eq!(next_payload(&mut subscribed).await, Payload::Ready(true));
        other.send_replace(false);
        assert_eq!(next_payload(&mut subscribed).await, Payload::Ready(false));
    }

    #[tokio::test]
    async fn log_is_sent_only_on_request() {
        let observer = observer();
        let logs = LogLevel::Warn.into();
        let mut subscribed =
            watch(&observer, WatchRequest { logs, ..WatchRequest::default() }).await.unwrap();
        let mut without_logs = watch(&observer, WatchRequest::default()).await.unwrap();
        for stream in [&mut subscribed, &mut without_logs] {
            assert!(matches!(next_payload(stream).await, Payload::View(_)));
        }
        let log = tracing_subscriber::registry().with(observer.chassis.logs.clone());
        tracing::subscriber::with_default(log, || tracing::warn!(reason = "x", "it broke"));
        let Payload::Log(line) = next_payload(&mut subscribed).await else {
            panic!("a line is next")
        };
        assert_eq!((line.level(), &*line.message), (LogLevel::Warn, "it broke"));
        observer.chassis.events.publish("it goes on");
        assert_eq!(next_payload(&mut without_logs).await, Payload::Event("it goes on".into()));
    }

    #[tokio::test]
    async fn invalid_requests_are_rejected() {
        let observer = observer();
        for (request, expected) in [
            (WatchRequest { interval_ms: Some(60_001), ..WatchRequest::default() }, "60,000"),
            (WatchRequest { logs: 9, ..WatchRequest::default() }, "logs must be a LogLevel"),
        ] {
            let status = watch(&observer, request).await.unwrap_err();
            assert!(status.message().contains(expected), "{status:?}");
        }
    }
}
