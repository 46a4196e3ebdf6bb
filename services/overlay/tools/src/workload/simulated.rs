//! A process in the simulator, for the injected bugs and the lessons. A [`Node`] drives the real
//! [`Overlay`], and does the work that it asks for.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt::{self, Debug};
use std::sync::LazyLock;
use std::time::Duration;

use overlay::work::work;
use overlay_protocol::{
    Config, Message, Notification, Operation, Overlay, Part, Report, Request, Task, Timer,
    Topology, View,
};
use protocol::{Effect, Input, NodeId, Outbox, Protocol, RequestId};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

pub(crate) static TOPOLOGY: LazyLock<Topology> = LazyLock::new(Topology::two_hosts);

/// The letter of a process.
pub(crate) fn name(process: NodeId) -> String {
    TOPOLOGY.process(process).name.clone()
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NodeTimer {
    Heartbeat,
    Expire(RequestId),
    /// The work on a part is done.
    Work(RequestId),
}

/// Shows only the last digits of an id, because the ids of a process begin at a random number.
impl Debug for NodeTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Heartbeat => f.write_str("Heartbeat"),
            Self::Expire(id) => write!(f, "Expire-{}", id.0 % 10_000),
            Self::Work(id) => write!(f, "Work-{}", id.0 % 10_000),
        }
    }
}

impl From<Timer> for NodeTimer {
    fn from(timer: Timer) -> Self {
        match timer {
            Timer::Heartbeat => Self::Heartbeat,
            Timer::Expire(id) => Self::Expire(id),
        }
    }
}

/// The request of a client.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) task: Task,
    pub(crate) arrived: Duration,
}

#[derive(Debug)]
pub(crate) struct Node {
    overlay: Overlay,
    /// The time that a worker needs for a part.
    work_time: Duration,
    parts: BTreeMap<RequestId, (Operation, Part)>,
    /// The time of the last step.
    pub(crate) now: Duration,
    /// The requests of clients that have no response yet.
    pub(crate) calls: BTreeMap<RequestId, Call>,
    /// The subrequests that have no response yet, and their receivers.
    pub(crate) subrequests: BTreeMap<RequestId, NodeId>,
    /// The last request of a client that has completed, with the time and the result.
    pub(crate) completed: Option<(Call, Duration, Report)>,
}

impl Node {
    /// Creates a process. In the old configuration, E does not know F.
    pub(crate) fn new(
        config: Config,
        has_old_configuration: bool,
        work_time: Duration,
        seed: u64,
    ) -> Self {
        let mut topology = Topology::two_hosts();
        if has_old_configuration {
            for info in topology.processes.values_mut().filter(|info| info.name == "E") {
                info.neighbours.retain(|id| name(*id) != "F");
            }
        }
        let overlay = Overlay::new(config, topology, &mut StdRng::seed_from_u64(seed));
        let (parts, now, calls, subrequests, completed) = Default::default();
        Self { overlay, work_time, parts, now, calls, subrequests, completed }
    }

    fn perform(&mut self, effect: Effect<Overlay>, out: &mut Outbox<Self>) {
        match effect {
            Effect::Arm(timer, after) => out.arm(timer.into(), after),
            Effect::Disarm(timer) => {
                out.disarm(timer.into());
                if let Timer::Expire(id) = timer
                    && self.parts.remove(&id).is_some()
                {
                    out.disarm(NodeTimer::Work(id));
                }
            }
            Effect::Send(to, message) => {
                match message {
                    Message::Request { request_id, .. } => self.subrequests.insert(request_id, to),
                    Message::Cancel(request_id) => self.subrequests.remove(&request_id),
                    Message::Response { .. } | Message::Heartbeat { .. } | Message::Leaving => None,
                };
                out.send(to, message);
            }
            Effect::Notify(notification) => {
                match &notification {
                    Notification::Work(id, operation, part) => {
                        self.parts.insert(*id, (*operation, part.clone()));
                        out.arm(NodeTimer::Work(*id), self.work_time);
                    }
                    Notification::Completed(id, report) => {
                        let call = self.calls.remove(id);
                        self.completed = call.map(|call| (call, self.now, report.clone()));
                    }
                    Notification::Rejected(id, _) | Notification::Expired(id) => {
                        self.calls.remove(id);
                    }
                    Notification::Event(_) => (),
                }
                out.notify(notification);
            }
        }
    }
}

impl Protocol for Node {
    type Message = Message;
    type Timer = NodeTimer;
    type Request = (RequestId, Task);
    type Notification = Notification;
    type Record = Infallible;
    type View = View;

    fn step(&mut self, now: Duration, input: Input<Self>, out: &mut Outbox<Self>) {
        self.now = now;
        let input = match input {
            Input::Start => Input::Start,
            Input::Message(from, message) => {
                if let Message::Response { request_id, .. } = &message {
                    self.subrequests.remove(request_id);
                }
                Input::Message(from, message)
            }
            Input::Unreachable(peer) => Input::Unreachable(peer),
            Input::Transferring(peer) => Input::Transferring(peer),
            Input::Timeout(NodeTimer::Heartbeat) => Input::Timeout(Timer::Heartbeat),
            Input::Timeout(NodeTimer::Expire(id)) => Input::Timeout(Timer::Expire(id)),
            Input::Timeout(NodeTimer::Work(id)) => {
                let Some((operation, part)) = self.parts.remove(&id) else { return };
                Input::Request(Request::WorkDone(id, work(operation, &part)))
            }
            Input::Request((id, task)) => {
                self.calls.insert(id, Call { task: task.clone(), arrived: now });
                Input::Request(Request::Forward(id, task, Vec::new()))
            }
        };
        let mut effects = Outbox::default();
        self.overlay.step(now, input, &mut effects);
        effects.drain().for_each(|effect| self.perform(effect, out));
    }

    fn view(&self) -> View {
        self.overlay.view()
    }
}
