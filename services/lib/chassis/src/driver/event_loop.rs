//! Runs a protocol on a real clock. The loop waits for whichever comes first: an input from the
//! bounded inbox, the earliest timer, or the end of a disk sync.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::future::Future;
use std::pin::{Pin, pin};
use std::time::Duration;

use protocol::{Effect, Input, NodeId, Outbox, Protocol, WriteQueue, trace as trace_line};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::trace;

use crate::base::clock::Stopwatch;
use crate::driver::faults::{Delivery, InjectedFaults};
use crate::driver::inbox::{InboxReceiver, Item};
use crate::driver::peer_work::PeerWork;
use crate::driver::timers::Timers;
use crate::driver::trace_rules::TraceRules;
use crate::driver::traces::{Cause, HopSpans, Traces};
use crate::telemetry::Span;

/// Inputs that are processed together, so that one sync makes all their records durable.
const BATCH_LIMIT: usize = 256;
/// The protocol gets no more inputs while this many records and effects are waiting for the disk.
const BACKLOG_LIMIT: usize = 4_096;
/// If a timer is overdue by more than this, messages that have arrived are processed first.
const OVERDUE_THRESHOLD: Duration = Duration::from_millis(5);
/// How many times the driver yields before an overdue timer, so that messages can reach the inbox.
/// Each message passes through a connection, a stream and a link.
const YIELDS: usize = 3;
/// The most messages that an injected delay holds back. Further ones are dropped.
const DELAYED_LIMIT: usize = 65_536;

/// Performs a protocol's effects for a role. A clone of the handler persists records while the
/// protocol keeps running.
pub trait EffectHandler<P: Protocol>: TraceRules<P> + Clone + Send + 'static {
    /// Inspects a message from a peer before the protocol does, and may change it. Returns false if
    /// the protocol must not receive it.
    fn receive(&mut self, _from: NodeId, _message: &mut P::Message) -> bool {
        true
    }

    /// Delivers a notification to a local caller.
    fn notify(&mut self, notification: P::Notification);

    /// Makes records durable before it returns.
    ///
    /// # Errors
    ///
    /// An error stops the process, because a protocol must not continue without its records.
    fn persist(
        &mut self,
        records: Vec<P::Record>,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Sends a message to a peer. Delivery is not guaranteed. `spans` goes with it to
    /// [`Peers::send`](crate::peers::Peers::send).
    fn send(&mut self, to: NodeId, message: P::Message, spans: HopSpans);
}

/// Runs a protocol until [`EffectHandler::persist`] fails or all inbox senders are dropped, and
/// returns that reason.
///
/// At TRACE it logs every input and effect of `node` to the target `protocol`, in the format of the
/// simulator.
pub async fn drive<P: Protocol, H: EffectHandler<P>>(
    node: NodeId,
    protocol: P,
    handler: H,
    receiver: InboxReceiver<P>,
    faults: InjectedFaults,
) -> anyhow::Result<Infallible> {
    let links = receiver.links.get();
    let driver = Driver {
        node,
        protocol,
        handler,
        faults,
        clock: Stopwatch::start(),
        suspended: Duration::ZERO,
        out: Outbox::default(),
        timers: Timers::new(),
        delayed: BTreeMap::new(),
        writes: WriteQueue::default(),
        sync_began: Duration::ZERO,
        waiting_causes: VecDeque::new(),
        traces: Traces::new(links.map(|links| links.destinations.clone())),
        peer_work: PeerWork::new(links.map(|links| links.requests.clone())),
        sequence: 0,
        trace: tracing::enabled!(target: "protocol", tracing::Level::TRACE),
    };
    run_as_task(Box::pin(driver.run(receiver))).await
}

/// Runs a driver in its own task until it ends or this future is dropped. If it ran in the
/// process's main future, each input would poll all the other futures there and cost a system call.
async fn run_as_task(
    driver: Pin<Box<dyn Future<Output = anyhow::Result<Infallible>> + Send>>,
) -> anyhow::Result<Infallible> {
    JoinSet::from_iter([driver]).join_all().await.remove(0)
}

/// A running call of [`EffectHandler::persist`].
type DiskSync = Pin<Box<dyn Future<Output = anyhow::Result<()>> + Send>>;

struct Driver<P: Protocol, H> {
    node: NodeId,
    protocol: P,
    handler: H,
    faults: InjectedFaults,
    /// Timers and delays count only the time during which this process runs.
    clock: Stopwatch,
    /// How much suspended time the protocol has been told about.
    suspended: Duration,
    out: Outbox<P>,
    timers: Timers<P::Timer>,
    delayed: BTreeMap<(Duration, u64), (Input<P>, Vec<Cause>)>,
    writes: WriteQueue<P>,
    sync_began: Duration,
    /// The causes of each effect that waits in `writes`, in the same order.
    waiting_causes: VecDeque<Vec<Cause>>,
    traces: Traces<P, H>,
    peer_work: PeerWork,
    sequence: u64,
    trace: bool,
}

impl<P: Protocol, H: EffectHandler<P>> Driver<P, H> {
    async fn run(mut self, receiver: InboxReceiver<P>) -> anyhow::Result<Infallible> {
        let InboxReceiver { items: mut inbox, links } = receiver;
        let mut batch = Vec::with_capacity(BATCH_LIMIT);
        self.step(Input::Start, Vec::new());
        self.fire_timers();
        let mut sync = self.begin_sync();
        // Postponing one timer is cheap. Registering a new one often costs a system call.
        let mut wakeup = pin!(tokio::time::sleep(Duration::ZERO));
        loop {
            let now = Instant::now();
            self.peer_work.expire(now);
            let next = self.next_wakeup();
            if let Some(at) = next {
                wakeup.as_mut().reset(now + at.saturating_sub(self.clock.elapsed()));
            }
            let has_room = self.writes.backlog() < BACKLOG_LIMIT;
            let mut is_synced = false;
            tokio::select! {
                biased;
                result = async { sync.as_mut().expect("it runs").await }, if sync.is_some() => {
                    result?;
                    is_synced = true;
                }
                received = inbox.recv_many(&mut batch, BATCH_LIMIT), if has_room => {
                    anyhow::ensure!(received > 0, "all inbox senders were dropped");
                }
                () = &mut wakeup, if next.is_some() && has_room => (),
            }
            self.faults.wait_until_resumed().await;
            let monitor = links.get().and_then(|links| links.monitor.as_ref());
            if let Some(monitor) = monitor {
                let mut monitor = monitor.lock();
                if is_synced {
                    monitor.on_sync(self.clock.elapsed() - self.sync_began);
                }
                monitor.inform(&mut self.protocol);
            }
            if is_synced {
                sync = None;
                self.end_sync();
            }
            if self.timers.next().is_some_and(|at| at + OVERDUE_THRESHOLD <= self.clock.elapsed()) {
                receive_waiting(&mut inbox, &mut batch).await;
            }
            for item in batch.drain(..) {
                match item {
                    Item::Input(input @ Input::Message(from, _), causes) => {
                        self.receive(from, input, causes);
                    }
                    Item::Input(input, causes) => self.step(input, causes),
                    // The caller may have stopped waiting.
                    Item::View(response) => {
                        let now = self.clock.read().total;
                        drop(response.send(self.protocol.view_at(now)));
                    }
                }
            }
            self.fire_timers();
            sync = sync.or_else(|| {
                self.begin_sync().inspect(|_| monitor.iter().for_each(|it| it.lock().begin_sync()))
            });
        }
    }

    fn next_wakeup(&self) -> Option<Duration> {
        let delayed = self.delayed.first_key_value().map(|(&(at, _), _)| at);
        self.timers.next().into_iter().chain(delayed).min()
    }

    fn receive(&mut self, from: NodeId, message: Input<P>, causes: Vec<Cause>) {
        match self.faults.delivery(from) {
            Delivery::Deliver => self.step(message, causes),
            Delivery::Delay(wait) if self.delayed.len() < DELAYED_LIMIT => {
                self.sequence += 1;
                self.delayed
                    .insert((self.clock.elapsed() + wait, self.sequence), (message, causes));
            }
            Delivery::Delay(_) | Delivery::Drop => (),
        }
    }

    /// Processes delayed messages and timers that are due. The clock is read again for each timer,
    /// so that a timer with a zero delay fires before the next sync begins. The number of timers is
    /// limited, so that a protocol that always arms such a timer cannot block its own records.
    fn fire_timers(&mut self) {
        let now = self.clock.elapsed();
        while let Some(entry) = self.delayed.first_entry().filter(|entry| entry.key().0 <= now) {
            let (message, causes) = entry.remove();
            self.step(message, causes);
        }
        for _ in 0..BATCH_LIMIT {
            let Some((timer, delay)) = self.timers.take_due(self.clock.elapsed()) else { break };
            let causes = if delay.is_zero() { self.traces.batch() } else { Vec::new() };
            self.step(Input::Timeout(timer), causes);
        }
        self.traces.end_batch();
    }

    /// Processes one input. Its effects are performed at once, unless they wait for the disk.
    fn step(&mut self, mut input: Input<P>, causes: Vec<Cause>) {
        if let Input::Message(from, message) = &mut input
            && !self.handler.receive(*from, message)
        {
            return;
        }
        let reading = self.clock.read();
        if self.suspended < reading.suspended {
            self.protocol.on_resume(reading.suspended - self.suspended);
            self.suspended = reading.suspended;
        }
        let elapsed = reading.total;
        if self.trace {
            trace!(target: "protocol", "{}", trace_line::input(elapsed, self.node, &input));
        }
        let hop = if let Input::Message(from, message) = &input {
            H::hop(&self.protocol, message).inspect(|hop| self.peer_work.receive(*from, hop))
        } else {
            None
        };
        let step = self.traces.begin_step(&self.protocol, &input, hop, causes);
        let _entered = step.span.as_ref().map(Span::enter);
        self.protocol.step(elapsed, input, &mut self.out);
        self.traces.end_step(&self.protocol, &step, self.out.effects());
        let mut out = std::mem::take(&mut self.out);
        for effect in out.drain() {
            if self.trace {
                trace!(target: "protocol", "{}", trace_line::effect(elapsed, self.node, &effect));
            }
            let is_record = matches!(effect, Effect::Persist(_) | Effect::Write(_));
            match self.writes.push(effect) {
                Some(effect) => self.perform(effect, reading.running(), &step.causes),
                None if is_record => self.peer_work.wait_for_sync(),
                None => self.waiting_causes.push_back(step.causes.clone()),
            }
        }
        self.out = out;
        self.peer_work.end_step();
    }

    fn perform(&mut self, effect: Effect<P>, now: Duration, causes: &[Cause]) {
        match effect {
            Effect::Arm(timer, after) => self.timers.arm(timer, now, after),
            Effect::Disarm(timer) => self.timers.disarm(timer),
            Effect::Notify(notification) => self.handler.notify(notification),
            Effect::Send(to, message) => {
                let is_observed = self.traces.is_active(causes) || self.peer_work.owes_response(to);
                let hop = if is_observed { H::hop(&self.protocol, &message) } else { None };
                let hop = hop.inspect(|hop| self.peer_work.send(to, hop));
                let (spans, current) = self.traces.send(to, hop, causes);
                if self.faults.allows_sending_to(to) {
                    let _entered = current.as_ref().map(Span::enter);
                    self.handler.send(to, message, spans);
                } else {
                    self.traces.swallow(to, &spans);
                }
            }
            Effect::Persist(_) | Effect::Write(_) => unreachable!("the queue keeps all records"),
        }
    }

    /// Begins one sync for all records so far.
    fn begin_sync(&mut self) -> Option<DiskSync> {
        let records = self.writes.begin_sync()?;
        self.sync_began = self.clock.elapsed();
        self.traces.begin_sync();
        self.peer_work.begin_sync();
        let mut handler = self.handler.clone();
        Some(Box::pin(async move { handler.persist(records).await }))
    }

    fn end_sync(&mut self) {
        let (effects, writes) = self.writes.end_sync();
        let now = self.clock.elapsed();
        let synced = self.traces.end_sync();
        self.peer_work.end_sync();
        for effect in effects {
            let causes = self.waiting_causes.pop_front().expect("each waiting effect has a list");
            self.perform(effect, now, &causes);
        }
        if 0 < writes {
            self.step(Input::Synced(writes), synced);
        }
    }
}

/// Adds the messages that have already arrived to a batch. After a disk stall or a wait for the
/// CPU, they may show that a peer is alive even though its failure timeout has expired.
async fn receive_waiting<P: Protocol>(
    inbox: &mut mpsc::Receiver<Item<P>>,
    batch: &mut Vec<Item<P>>,
) {
    for _ in 0..YIELDS {
        tokio::task::yield_now().await;
    }
    while batch.len() < BATCH_LIMIT
        && let Ok(item) = inbox.try_recv()
    {
        batch.push(item);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::driver::inbox::Inbox;
    use crate::driver::trace_rules::Hop;

    /// Persists numbers and echoes them.
    #[derive(Debug, Default)]
    struct Ledger {
        flushes: u32,
    }

    #[derive(Debug)]
    enum Request {
        Persist(u32),
        Send(u32),
        Write(u32),
        Flush,
        FlushLater,
    }

    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    enum Timer {
        Flush,
        Later,
    }

    impl Ledger {
        /// Arms a timer that fires after the whole batch is processed.
        fn flush(&mut self, out: &mut Outbox<Self>) {
            self.flushes += 1;
            out.persist(0);
            out.arm(Timer::Flush, Duration::ZERO);
        }
    }

    impl Protocol for Ledger {
        type Message = u32;
        type Timer = Timer;
        type Request = Request;
        type Notification = u32;
        type Record = u32;
        type View = ();

        fn step(&mut self, _: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
            match input {
                Input::Request(Request::Persist(number)) => {
                    out.persist(number);
                    out.notify(number);
                }
                Input::Request(Request::Send(number)) => {
                    out.send(NodeId(2), number);
                    out.persist(number);
                }
                Input::Request(Request::Write(number)) => {
                    out.write(number);
                    out.notify(number);
                }
                Input::Synced(count) => out.notify(200 + count as u32),
                Input::Request(Request::Flush) | Input::Timeout(Timer::Later) => self.flush(out),
                Input::Request(Request::FlushLater) => {
                    out.arm(Timer::Later, Duration::from_millis(20));
                }
                Input::Timeout(Timer::Flush) => {
                    out.persist(0);
                    out.notify(100 + self.flushes);
                }
                Input::Start
                | Input::Message(..)
                | Input::Unreachable(_)
                | Input::Transferring(_) => (),
            }
        }

        fn view(&self) {}
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    enum Event {
        Synced(usize),
        Notified(u32),
        Sent(u32),
    }

    #[derive(Clone)]
    struct Disk {
        sender: mpsc::Sender<Event>,
        full: bool,
    }

    impl TraceRules<Ledger> for Disk {
        fn hop(_: &Ledger, _: &u32) -> Option<Hop> {
            None
        }
    }

    impl EffectHandler<Ledger> for Disk {
        fn notify(&mut self, notification: u32) {
            self.sender.try_send(Event::Notified(notification)).expect("the channel has capacity");
        }

        async fn persist(&mut self, records: Vec<u32>) -> anyhow::Result<()> {
            anyhow::ensure!(!self.full, "no space left");
            self.sender.try_send(Event::Synced(records.len())).expect("the channel has capacity");
            Ok(())
        }

        fn send(&mut self, _: NodeId, message: u32, _: HopSpans) {
            self.sender.try_send(Event::Sent(message)).expect("the channel has capacity");
        }
    }

    /// Returns the effects of requests that are in the inbox when the driver starts.
    async fn run_batch(requests: impl IntoIterator<Item = Request>, full: bool) -> Vec<Event> {
        let (inbox, receiver) = Inbox::new();
        for request in requests {
            assert!(inbox.put(Input::Request(request)).await);
        }
        // The driver ends after the last request because all senders are dropped.
        drop(inbox);
        let (sender, mut events) = mpsc::channel(16);
        let disk = Disk { sender, full };
        let result =
            drive(NodeId(1), Ledger::default(), disk, receiver, InjectedFaults::default()).await;
        let Err(reason) = result;
        let expected = if full { "no space left" } else { "all inbox senders were dropped" };
        assert_eq!(reason.to_string(), expected);
        let mut all = Vec::new();
        while let Some(one) = events.recv().await {
            all.push(one);
        }
        all
    }

    #[tokio::test]
    async fn batch_is_synced_once_before_its_notifications() {
        let events = run_batch((1..=3).map(Request::Persist), false).await;
        assert_eq!(
            events,
            [Event::Synced(3), Event::Notified(1), Event::Notified(2), Event::Notified(3)]
        );
    }

    #[tokio::test]
    async fn effects_overtake_a_background_write_but_no_earlier_persist() {
        let requests = [Request::Write(1), Request::Persist(2), Request::Write(3)];
        let [first, second, third, synced] = [1, 2, 3, 202].map(Event::Notified);
        assert_eq!(
            run_batch(requests, false).await,
            [first, Event::Synced(3), second, third, synced]
        );
    }

    #[tokio::test]
    async fn dropped_driver_stops_its_protocol() {
        let (inbox, receiver) = Inbox::new();
        let disk = Disk { sender: mpsc::channel(1).0, full: false };
        let driver = drive(NodeId(1), Ledger::default(), disk, receiver, InjectedFaults::default());
        tokio::select! {
            Err(reason) = driver => panic!("{reason}"),
            view = inbox.view() => assert_eq!(view, Some(())),
        }
        assert_eq!(inbox.view().await, None);
    }

    #[tokio::test]
    async fn failed_sync_stops_the_driver_without_notifications() {
        assert_eq!(run_batch((1..=3).map(Request::Persist), true).await, []);
    }

    #[tokio::test]
    async fn effects_before_the_first_record_precede_the_sync() {
        let requests = [Request::Send(1), Request::Persist(2), Request::Send(3)];
        let events = run_batch(requests, false).await;
        assert_eq!(events, [Event::Sent(1), Event::Synced(3), Event::Notified(2), Event::Sent(3)]);
        assert_eq!(run_batch([Request::Send(1)], true).await, [Event::Sent(1)]);
    }

    #[tokio::test]
    async fn zero_delay_timer_fires_once_between_its_batch_and_the_sync() {
        let requests = [Request::Flush, Request::Persist(1), Request::Flush, Request::Flush];
        let events = run_batch(requests, false).await;
        assert_eq!(events, [Event::Synced(5), Event::Notified(1), Event::Notified(103)]);
    }

    #[tokio::test]
    async fn overdue_timer_fires_after_queued_messages() {
        let (inbox, receiver) = Inbox::new();
        assert!(inbox.put(Input::Request(Request::FlushLater)).await);
        tokio::spawn(async move {
            inbox.view().await.expect("the driver has armed the timer");
            // Nothing else runs on this thread until the timer is late.
            let late = Instant::now() + Duration::from_millis(40);
            while Instant::now() < late {
                std::hint::spin_loop();
            }
            // Like a connection, this task continues after the runtime has polled for I/O.
            tokio::task::yield_now().await;
            inbox.put(Input::Request(Request::Persist(1))).await;
        });
        let (sender, mut events) = mpsc::channel(16);
        let disk = Disk { sender, full: false };
        let Err(_) =
            drive(NodeId(1), Ledger::default(), disk, receiver, InjectedFaults::default()).await;
        assert_eq!(events.recv().await, Some(Event::Synced(3)));
    }

    #[tokio::test]
    async fn zero_delay_timer_armed_by_a_timer_fires_before_the_sync() {
        let (inbox, receiver) = Inbox::new();
        assert!(inbox.put(Input::Request(Request::FlushLater)).await);
        let (sender, mut events) = mpsc::channel(16);
        let disk = Disk { sender, full: false };
        let first = tokio::time::timeout(Duration::from_secs(60), events.recv());
        let driver = drive(NodeId(1), Ledger::default(), disk, receiver, InjectedFaults::default());
        tokio::select! {
            Err(reason) = driver => panic!("{reason}"),
            synced = first => assert_eq!(synced, Ok(Some(Event::Synced(2)))),
        }
    }
}
