//! The sentences that describe Le Lann's ring. They count delays in messages, as the textbooks do.

use protocol::{Effect, RequestId};
use simulator::{Rule, Sentence, Trigger, rule};
use tokenring_protocol::{Event, Message, Notification};

use super::{Step, join, new_waiter, rejection};
use crate::clients::Clients;

const START: Rule = rule!(
    "One node creates the token, once (original spec)",
    "protocol/src/le_lann.rs",
    start,
    "if self.state.counter == 0"
);
const RECEIVE: Rule = rule!(
    "A node that receives the token enters if it wants to, and otherwise passes it on (Le Lann, \
     1977)",
    "protocol/src/le_lann.rs",
    receive,
    "match self.state.section"
);
const PASS: Rule = rule!(
    "A node that does not need the token passes it to the next one (Le Lann, 1977)",
    "protocol/src/le_lann.rs",
    pass,
    "out.send"
);
const WAIT: Rule = rule!(
    "A node that wants to enter the critical section waits until the token comes around (Le \
     Lann, 1977)",
    "protocol/src/le_lann.rs",
    lock,
    "= Section::Wanted"
);
const ENTER: Rule = rule!(
    "Only the node with the token enters the critical section, and the token stays there (Le \
     Lann, 1977)",
    "protocol/src/le_lann.rs",
    enter,
    "out.disarm(Idle)"
);
const EXIT: Rule = rule!(
    "A node that exits the critical section passes the token to the next one (Le Lann, 1977)",
    "protocol/src/le_lann.rs",
    unlock,
    "if self.state.section == Section::Held"
);

/// The last clause gives the sentence its rule.
pub(crate) fn explain(step: &Step<'_>, clients: &Clients) -> Sentence {
    let mut clauses = Vec::from_iter(input(step));
    clauses.extend(step.effects.iter().filter_map(|effect| match effect {
        Effect::Notify(notification) => notified(step, notification, clients),
        Effect::Send(to, _) if step.before.lock.is_some() => {
            Some(Sentence::new(format!("passes the token to {to}"), EXIT))
        }
        Effect::Send(to, _) => Some(Sentence::new(format!("passes the idle token to {to}"), PASS)),
        Effect::Arm(..) | Effect::Disarm(_) | Effect::Persist(_) | Effect::Write(_) => None,
    }));
    let main = clauses.last().cloned();
    join(step.node, clauses, main)
}

fn input(step: &Step<'_>) -> Option<Sentence> {
    Some(match step.trigger {
        Trigger::Start | Trigger::Restart => Sentence::new("starts without a token", Rule::NONE),
        Trigger::Message(from, Message::PlainToken(token)) => {
            let counter = token.counter;
            Sentence::new(format!("receives token {counter} from {from}"), RECEIVE)
                .with_tag(counter)
        }
        Trigger::Request(_) if step.before.waiting < step.after.waiting => {
            Sentence::new(format!("makes {} wait for the token", new_waiter(step)), WAIT)
        }
        Trigger::Message(..) | Trigger::Unreachable(_) | Trigger::Synced | Trigger::Timeout(_) => {
            return None;
        }
        Trigger::Request(_) => return None,
    })
}

fn notified(step: &Step<'_>, notification: &Notification, clients: &Clients) -> Option<Sentence> {
    let is_first_visit = step.before.fencing_token.0 == 0;
    let is_message = matches!(step.trigger, Trigger::Message(..));
    Some(match *notification {
        Notification::Event(Event::Received(_)) if is_message => return None,
        Notification::Event(Event::Received(counter)) if is_first_visit => {
            Sentence::new(format!("creates token {counter}"), START).with_tag(counter)
        }
        Notification::Event(Event::Received(counter)) => {
            Sentence::new(format!("passes token {counter} to itself"), PASS).with_tag(counter)
        }
        Notification::Response(id, _) if clients.is_leave(id) => Sentence::new("stops", Rule::NONE),
        Notification::Response(id, _) if clients.is_start(id) && is_first_visit => return None,
        Notification::Response(id, _) if clients.is_start(id) => {
            Sentence::new("creates no token, because it has already seen one", START)
        }
        Notification::Response(id, Err(error)) => {
            Sentence::new(rejection(clients.name(id), error), Rule::NONE)
        }
        Notification::Response(id, Ok(grant)) if grant.left.is_zero() => {
            Sentence::new(format!("lets {} exit", clients.name(id)), EXIT).with_tag("unlock")
        }
        Notification::Response(id, Ok(_)) if step.before.lock == step.after.lock => {
            Sentence::new(format!("still keeps the token for {}", clients.name(id)), ENTER)
        }
        Notification::Response(id, Ok(_)) => entered(id, is_message, clients),
        Notification::Event(_)
        | Notification::Revoked(..)
        | Notification::Ready(_)
        | Notification::TooSlow
        | Notification::Membership(_) => return None,
    })
}

fn entered(id: RequestId, is_message: bool, clients: &Clients) -> Sentence {
    // The clients count the message of this step only after its sentence.
    let (waited, since_exit) = clients.delays(id, clients.hops + u64::from(is_message));
    let unit = if waited == 1 { "message" } else { "messages" };
    let mut text = format!("lets {} enter after {waited} {unit}", clients.name(id));
    text.extend(since_exit.map(|hops| format!(" ({hops} since the last exit)")));
    Sentence::new(text, ENTER).with_tag("lock")
}
