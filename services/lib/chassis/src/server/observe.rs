//! `ensemble.observe.v1.ObserveService`, which all roles share: streams the view, events, traffic,
//! log and spans of a process.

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
use crate::base::shutdown::Shutdown;
use crate::client::inject::Injection;
use crate::context::waiting::Waiting;
use crate::driver::faults::InjectedFaults;
use crate::telemetry::events::Events;
use crate::telemetry::log_stream::{LogSubscription, Logs};
use crate::telemetry::traffic::Traffic;

/// Responses buffered for each watcher.
const RESPONSE_LIMIT: usize = 16;
const WATCHER_LIMIT: usize = 64;
const TRAFFIC_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the view of a process as JSON, or `None` if the process is ending.
pub(crate) type ViewRequest =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = Option<serde_json::Value>> + Send>> + Send + Sync>;

#[derive(Clone)]
pub(crate) struct Observer {
    pub(crate) role: &'static str,
    pub(crate) node: String,
    pub(crate) instance: String,
    pub(crate) started: Instant,
    pub(crate) is_textbook: bool,
    pub(crate) events: Events,
    pub(crate) traffic: Traffic,
    pub(crate) logs: Logs,
    pub(crate) spans: broadcast::Sender<Bytes>,
    pub(crate) faults: InjectedFaults,
    pub(crate) waiting: Waiting,
    pub(crate) request_view: ViewRequest,
    /// The readiness of each service that has one.
    pub(crate) ready: Vec<watch::Receiver<bool>>,
    pub(crate) shutdown: Shutdown,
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
        if self.events.subscriber_count() >= WATCHER_LIMIT {
            let reason = format!("there are already {WATCHER_LIMIT} watchers; close one");
            return Err(Status::resource_exhausted(reason));
        }
        let (responses, receiver) = mpsc::channel(RESPONSE_LIMIT);
        let spans = spans.then(|| self.spans.subscribe());
        let watcher = Watcher { spans, ..self.watcher(traffic, min_level, responses) };
        let mut shutdown = self.shutdown.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = shutdown.requested() => (),
                () = watcher.watch(Duration::from_millis(u64::from(interval.max(10)))) => (),
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn ping(&self, _: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        self.faults.delay_client_ping().await;
        Ok(Response::new(PingResponse {
            instance: self.instance.clone(),
            role: self.role.to_owned(),
            node: self.node.clone(),
            is_started_by_hand: matches!(advice::runtime(), Runtime::ByHand { .. }),
        }))
    }
}

impl Observer {
    fn watcher(&self, traffic: bool, min_level: LogLevel, responses: Responses) -> Watcher {
        Watcher {
            observer: self.clone(),
            events: self.events.subscribe(),
            traffic: traffic.then(|| self.traffic.clone()),
            logs: (min_level != LogLevel::Unspecified).then(|| self.logs.watch(min_level)),
            spans: None,
            last_ready: None,
            last_waiting: String::new(),
            last_view: None,
            last_faults: Vec::new(),
            sent: TrafficReport::default(),
            responses,
        }
    }
}

type Responses = mpsc::Sender<Result<WatchResponse, Status>>;

struct Watcher {
    observer: Observer,
    events: broadcast::Receiver<Arc<str>>,
    /// `None` if it was not requested.
    traffic: Option<Traffic>,
    /// `None` if it was not requested.
    logs: Option<LogSubscription>,
    /// `None` if they were not requested.
    spans: Option<broadcast::Receiver<Bytes>>,
    /// The last readiness that was sent.
    last_ready: Option<bool>,
    /// The last wait that was sent.
    last_waiting: String,
    /// The last view that was sent.
    last_view: Option<serde_json::Value>,
    /// The last faults that were sent.
    last_faults: Vec<Injection>,
    /// The last traffic that was sent.
    sent: TrafficReport,
    responses: Responses,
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
        let has_readiness = !self.observer.ready.is_empty();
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
                        self.changed_view(view)
                    }
                },
                _ = ready_ticks.tick() => {
                    let readiness = has_readiness.then(|| self.changed_readiness()).flatten();
                    readiness.or_else(|| self.changed_waiting())
                }
                _ = traffic_ticks.tick() => self.changed_traffic(),
                batch = next_spans(&mut self.spans) => batch,
                line = next_log_line(&mut self.logs) => Some(line),
            };
            let Observer { role, node, started, .. } = &self.observer;
            let response = WatchResponse {
                role: (*role).into(),
                node: node.clone(),
                since_start_us: started.elapsed().as_micros() as u64,
                is_textbook: self.observer.is_textbook,
                payload,
            };
            if response.payload.is_some() && self.responses.send(Ok(response)).await.is_err() {
                return;
            }
        }
    }

    fn changed_faults(&mut self) -> Option<Payload> {
        let faults =
            Some(self.observer.faults.injections()).filter(|faults| *faults != self.last_faults)?;
        self.last_faults = faults;
        serde_json::to_string(&self.last_faults).ok().map(Payload::Faults)
    }

    fn changed_view(&mut self, view: serde_json::Value) -> Option<Payload> {
        let changed = self.last_view.as_ref() != Some(&view);
        changed.then(|| Payload::View(self.last_view.insert(view).to_string()))
    }

    /// Returns the readiness of the process if it has changed.
    fn changed_readiness(&mut self) -> Option<Payload> {
        let ready = self.observer.ready.iter().all(|ready| *ready.borrow());
        (self.last_ready.replace(ready) != Some(ready)).then_some(Payload::Ready(ready))
    }

    fn changed_waiting(&mut self) -> Option<Payload> {
        let waiting =
            Some(self.observer.waiting.text()).filter(|text| *text != self.last_waiting)?;
        self.last_waiting.clone_from(&waiting);
        Some(Payload::Waiting(waiting))
    }

    fn changed_traffic(&mut self) -> Option<Payload> {
        let traffic = self.traffic.as_ref()?;
        let sent = TrafficReport {
            sent: traffic.sent().into_iter().collect(),
            linked: traffic.linked().collect(),
        };
        if self.sent == sent {
            return None;
        }
        self.sent = sent.clone();
        Some(Payload::Traffic(sent))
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
            role: "test-node",
            node: "A".into(),
            instance: "test-a".into(),
            started: Instant::now(),
            is_textbook: false,
            events: Events::new("node"),
            traffic: Traffic::default(),
            logs: Logs::default(),
            spans: broadcast::Sender::new(1),
            faults: InjectedFaults::default(),
            waiting: Waiting::default(),
            request_view: Arc::new(|| Box::pin(async { Some(json!({ "idle": true })) })),
            ready: Vec::new(),
            shutdown: Shutdown::default(),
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
    async fn traffic_is_sent_only_when_it_changed() {
        let (responses, _receiver) = mpsc::channel(1);
        let observer = observer();
        let mut watcher = observer.watcher(true, LogLevel::Unspecified, responses);
        assert_eq!(watcher.changed_traffic(), None, "there are no peers");
        let counter = observer.traffic.to("B");
        let sent = |count| {
            let sent = [("B".into(), count)].into();
            Some(Payload::Traffic(TrafficReport { sent, ..TrafficReport::default() }))
        };
        assert_eq!(watcher.changed_traffic(), sent(0));
        assert_eq!(watcher.changed_traffic(), None);
        counter.count();
        counter.count();
        assert_eq!(watcher.changed_traffic(), sent(2));
        assert_eq!(watcher.changed_traffic(), None);
        watcher.traffic = None;
        counter.count();
        assert_eq!(watcher.changed_traffic(), None, "traffic was not requested");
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
        let log = tracing_subscriber::registry().with(observer.logs.clone());
        tracing::subscriber::with_default(log, || tracing::warn!(reason = "x", "it broke"));
        let Payload::Log(line) = next_payload(&mut subscribed).await else {
            panic!("a line is next")
        };
        assert_eq!((line.level(), &*line.message), (LogLevel::Warn, "it broke"));
        observer.events.publish("it goes on");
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
