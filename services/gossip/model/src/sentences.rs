//! Describes each step in one sentence: what the node does with its input, and what follows.

use gossip_protocol::{Message, Notification, Rejection, Timer};
use protocol::NodeId;
use simulator::{Rule, Sentence, Trigger, list, rule};

use crate::labels::{learned, rumors, rumors_in};
use crate::{GossipModel, mongering, swim};

type Step<'a> = simulator::NarratedStep<'a, GossipModel>;

/// In a larger group, a step is routine unless the node learns of a rumor or a failure.
const SMALL_GROUP: usize = 16;

const COMPARE: Rule = rule!(
    "Once per period, a node compares checksums with a random member (Demers, §1.3)",
    "protocol/src/anti_entropy.rs",
    start_anti_entropy,
    "if self.config.additions.anti_entropy"
);
const CHECKSUM: Rule = rule!(
    "Two nodes compare their stores only if their checksums differ (Demers, §1.3)",
    "protocol/src/anti_entropy.rs",
    on_checksum,
    "checksum != self.checksum()"
);
const RESOLVE: Rule = rule!(
    "Anti-entropy resolves a difference in both directions (Demers, §1.3)",
    "protocol/src/anti_entropy.rs",
    resolve_difference,
    "Message::PushPull"
);
const PUSH_PULL: Rule = rule!(
    "A node stores what was pushed, and sends what was pulled (Demers, §1.3)",
    "protocol/src/anti_entropy.rs",
    on_push_pull,
    "for rumor in"
);
const CATCH_UP: Rule = rule!(
    "A node that has just started rejects requests until it has caught up with another member",
    "protocol/src/catch_up.rs",
    check_catch_up,
    "if !is_member_catching_up"
);
const GIVE_UP: Rule = rule!(
    "A node that cannot catch up within five seconds serves what it has",
    "protocol/src/catch_up.rs",
    on_catch_up_timer,
    "if catch_up.intervals =="
);
const OFFER: Rule = rule!(
    "A large difference is offered instead of pushed (the bulk_transfer addition)",
    "protocol/src/bulk_transfer.rs",
    take_bulk,
    "if PUSH_LIMIT < lacking"
);
const BULK_PULL: Rule = rule!(
    "A node pulls from one member at a time (the bulk_transfer addition)",
    "protocol/src/bulk_transfer.rs",
    start_pull,
    "if !self.is_pulling"
);
const REPORT: Rule = rule!(
    "A node that loses interest reports to the author, which measures the spread",
    "protocol/src/reports.rs",
    on_report,
    "reached.entry"
);
const FOLLOW_UP: Rule = rule!(
    "The author sends a rumor that has ended to the members that have not reported",
    "protocol/src/follow_up.rs",
    follow_up,
    "for member in"
);
const RESPOND: Rule = rule!(
    "The author responds when all members have reported, or after a second",
    "protocol/src/reports.rs",
    await_reports,
    "Timer::ReportTimeout"
);
const ACK_TIMEOUT: Rule = rule!(
    "A distant member gets as much time to ack a ping as its link needs",
    "protocol/src/slow_members.rs",
    on_ack_timeout,
    "self.suspect"
);
const READ: Rule = rule!(
    "A node reads only its own store",
    "protocol/src/map.rs",
    on_request,
    "Request::Read(request_id, prefix)"
);
const REJECT: Rule = rule!(
    "A node checks a write only against its own store",
    "protocol/src/map.rs",
    write,
    "if is_new_key && deleted"
);
const REGISTER: Rule = rule!(
    "Registration is symmetric (original spec)",
    "protocol/src/group.rs",
    on_register,
    "if self.swim.is_none()"
);
const REGISTERED: Rule = rule!(
    "A node repeats its registration until the peer confirms it",
    "protocol/src/group.rs",
    on_registered,
    "self.unconfirmed.retain"
);
const EMPTY: Rule =
    rule!("Nothing is stored on disk", "protocol/src/rumor_mongering.rs", new, "Store::default()");
const JOIN: Rule = rule!(
    "Nothing is stored on disk, so a starting node joins through a seed",
    "protocol/src/membership.rs",
    announce,
    "self.run"
);

/// `refutation` is the new incarnation number, if the node incremented it in this step.
pub(crate) fn explain(step: &Step, refutation: Option<u16>, nodes: usize) -> Sentence {
    let mut sentence = describe_input(step);
    let is_news = !learned(step.effects).is_empty() || matches!(step.trigger, Trigger::Request(_));
    sentence.is_routine |= SMALL_GROUP < nodes && !is_news;
    for Sentence { text, rule, .. } in swim::changes(step, refutation).chain(response(step)) {
        sentence.text = format!("{}; it {text}", sentence.text);
        if sentence.is_routine {
            sentence.rule = rule;
            sentence.is_routine = false;
        }
    }
    Sentence { text: format!("{} {}", step.node, sentence.text), ..sentence }
}

fn describe_input(step: &Step) -> Sentence {
    let has_swim = step.protocol.config().additions.swim;
    match step.trigger {
        Trigger::Start if !has_swim => Sentence::new("starts", Rule::NONE),
        Trigger::Restart if !has_swim => Sentence::new("restarts with an empty store", EMPTY),
        Trigger::Start => Sentence::new("starts, and looks for the group", JOIN),
        Trigger::Restart => Sentence::new("restarts with an empty store and a new identity", JOIN),
        Trigger::Request(request) if learned(step.effects).is_empty() => {
            let rule = response(step).map_or(Rule::NONE, |response| response.rule);
            Sentence::new(format!("receives the request {request}"), rule)
        }
        Trigger::Request(_) => mongering::update(step, learned(step.effects)),
        Trigger::Synced => Sentence::routine("has synced its disk", Rule::NONE),
        Trigger::Unreachable(peer) => {
            Sentence::routine(format!("notices that its connection to {peer} broke"), Rule::NONE)
        }
        Trigger::Timeout(Timer::Round) => mongering::round(step),
        Trigger::Timeout(Timer::Period | Timer::AntiEntropy | Timer::CatchUp | Timer::HandOver) => {
            period(step)
        }
        Trigger::Timeout(Timer::FollowUp(_)) if step.sent().next().is_none() => {
            Sentence::routine("keeps waiting for reports", RESPOND)
        }
        Trigger::Timeout(Timer::FollowUp(_)) => {
            let missing = list(step.sent().map(|(to, _)| to));
            Sentence::new(format!("has no report from {missing}, and sends a copy"), FOLLOW_UP)
        }
        Trigger::Timeout(Timer::ReportTimeout(_)) => {
            Sentence::routine("stops waiting for reports", RESPOND)
        }
        Trigger::Timeout(Timer::Membership(_) | Timer::Disseminate) => swim::timer(step),
        Trigger::Timeout(Timer::AckTimeout(member)) => {
            Sentence::new(format!("gets no ack from {member}, even with extra time"), ACK_TIMEOUT)
        }
        Trigger::Message(from, message) => receive(step, *from, message),
    }
}

fn receive(step: &Step, from: NodeId, message: &Message) -> Sentence {
    match message {
        Message::Membership { packet } => swim::receive(step, from, packet),
        Message::Suspect { .. } => {
            Sentence::routine(format!("hears that {from} suspects it"), Rule::NONE)
        }
        Message::Rumors { rumors } => mongering::receive(step, from, rumors),
        Message::Feedback { known, .. } => mongering::feedback(step, from, known),
        Message::Pull => mongering::pull(step, from),
        Message::Register { .. } => Sentence::new(format!("adds {from} to its peers"), REGISTER),
        Message::Registered => {
            Sentence::routine(format!("hears that it is a peer of {from}"), REGISTERED)
        }
        Message::Checksum { .. } if step.sent().next().is_none() => Sentence::routine(
            format!("sees no difference between its store and {from}'s"),
            CHECKSUM,
        ),
        Message::Checksum { is_catching_up: true, .. } => Sentence::routine(
            format!("sends a version list to {from}, which is catching up"),
            CATCH_UP,
        ),
        Message::Checksum { .. } => {
            let text =
                format!("sees that {from} has a different checksum, and sends it a version list");
            Sentence::new(text, CHECKSUM)
        }
        Message::Offer { versions } => {
            let offered = count(versions.len(), "rumor");
            Sentence::new(format!("learns that it can pull {offered} from {from}"), BULK_PULL)
        }
        Message::Versions { .. } => {
            let (pushed, wanted) = match step.sent().next() {
                Some((_, Message::PushPull { rumors, wanted })) => (&rumors[..], wanted.len()),
                Some((_, Message::Offer { versions })) => {
                    let offered = count(versions.len(), "rumor");
                    return Sentence::new(format!("offers {offered} to {from}"), OFFER);
                }
                _ => (&[][..], 0),
            };
            let pushed = if pushed.is_empty() { "nothing".to_owned() } else { rumors(pushed) };
            let wanted = count(wanted, "version");
            Sentence::new(format!("pushes {pushed} to {from}, and pulls {wanted}"), RESOLVE)
        }
        Message::PushPull { .. } => {
            let new = learned(step.effects);
            let new = if new.is_empty() { "nothing".to_owned() } else { rumors(new) };
            let mut text = format!("learns {new} from {from} by anti-entropy");
            let pulled: Vec<_> = step.sent().flat_map(|(_, message)| rumors_in(message)).collect();
            if !pulled.is_empty() {
                text = format!("{text}, and sends it {}", rumors(pulled));
            }
            Sentence::new(text, PUSH_PULL)
        }
        Message::FollowUp(copy) => {
            let text =
                format!("receives {} directly from its author {from}", rumors([&copy.rumor]));
            Sentence::new(text, FOLLOW_UP)
        }
        Message::Report(_) => Sentence::routine(format!("receives a report from {from}"), REPORT),
    }
}

fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

fn period(step: &Step) -> Sentence {
    let partner = step.sent().find(|(_, message)| matches!(message, Message::Checksum { .. }));
    let text = match partner {
        Some((to, _)) => format!("sends its store's checksum to {to}"),
        None if !step.protocol.config().additions.anti_entropy => "begins a period".to_owned(),
        None => "starts no comparison".to_owned(),
    };
    let suspects = step.sent().filter(|(_, message)| matches!(message, Message::Suspect { .. }));
    let suspects: Vec<_> = suspects.map(|(to, _)| to).collect();
    let rule = if step.protocol.config().additions.anti_entropy { COMPARE } else { Rule::NONE };
    if suspects.is_empty() {
        Sentence::routine(text, rule)
    } else {
        Sentence::routine(format!("{text}, and its suspicion to {}", list(suspects)), rule)
    }
}

/// What the node tells its client.
fn response(step: &Step) -> Option<Sentence> {
    let (text, rule) = step.notifications().find_map(|notification| match notification {
        Notification::Published(..) if !step.protocol.config().additions.reports => {
            Some(("responds to the client".to_owned(), Rule::NONE))
        }
        Notification::Published(_, spread) => {
            let reached = spread.reached.len();
            let members = spread.members;
            let rule = if matches!(step.trigger, Trigger::Message(..)) { REPORT } else { RESPOND };
            Some((format!("responds that {reached} of {members} members have reported"), rule))
        }
        Notification::Read(_, values) => Some((format!("responds with {}", rumors(values)), READ)),
        Notification::Rejected(_, rejection) => {
            let reason = match rejection {
                Rejection::CatchingUp => "it is still catching up",
                Rejection::Stopping => "it is stopping",
                Rejection::MapFull => "its map is full",
                Rejection::TooManyTombstones => "it has too many tombstones",
                Rejection::UnknownKey => "it does not know the key",
                Rejection::ClockExhausted => "its clock is exhausted",
                Rejection::Busy => "too many of its writes are still spreading",
            };
            let rule = if *rejection == Rejection::CatchingUp { CATCH_UP } else { REJECT };
            Some((format!("rejects it, because {reason}"), rule))
        }
        Notification::CaughtUp => Some(("has caught up".to_owned(), CATCH_UP)),
        Notification::GaveUpCatchingUp => Some(("stops trying to catch up".to_owned(), GIVE_UP)),
        Notification::Address(..)
        | Notification::Up(_)
        | Notification::Down(_)
        | Notification::HandedOver
        | Notification::Forgot(_)
        | Notification::Learned(_) => None,
    })?;
    Some(Sentence::new(text, rule))
}
