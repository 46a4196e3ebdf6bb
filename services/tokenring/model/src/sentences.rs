//! Describes each step in one sentence, with a clause for its input and one for each effect that
//! matters.

pub(crate) mod le_lann;

use protocol::{Effect, NodeId, RequestId};
use simulator::{NarratedStep, Rule, Sentence, Trigger, list};
use tokenring_protocol::{
    Announce, Error, Event, Grant, Message, NO_TIME_LIMIT, Notification, RevokeReason, Timer, Vote,
    VoteRequest,
};

use crate::clients::Clients;
use crate::{TokenRingModel, rules};

type Step<'a> = NarratedStep<'a, TokenRingModel>;

/// The last clause that is not routine gives the sentence its rule.
pub(crate) fn explain(step: &Step<'_>, clients: &Clients) -> Sentence {
    let mut clauses = Vec::from_iter(input(step));
    let suspected: Vec<_> = step.notifications().filter_map(suspected_node).collect();
    if !suspected.is_empty() {
        clauses
            .push(Sentence::routine(format!("skips {} from now on", list(suspected)), rules::SKIP));
    }
    clauses.extend(step.effects.iter().filter_map(|effect| match effect {
        Effect::Notify(notification) => notified(step, notification, clients),
        Effect::Send(to, message) => sent(step, *to, message, clients),
        Effect::Arm(..) | Effect::Disarm(_) | Effect::Persist(_) | Effect::Write(_) => None,
    }));
    // A message to all nodes has one clause.
    clauses.dedup_by(|one, other| one.text == other.text);
    let main = clauses.iter().max_by_key(|clause| !clause.is_routine).cloned();
    join(step.node, clauses, main)
}

/// Returns one sentence with all clauses, and with the rule and the tag of `main`, if there is one.
fn join(node: NodeId, clauses: Vec<Sentence>, main: Option<Sentence>) -> Sentence {
    let Some(main) = main else {
        return Sentence::routine(format!("{node} has nothing to do"), Rule::NONE);
    };
    let texts: Vec<_> = clauses.into_iter().map(|clause| clause.text).collect();
    let text = match texts.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{}, and {last}", others.join(", ")),
        Some(_) | None => texts.concat(),
    };
    Sentence { text: format!("{node} {text}"), ..main }
}

fn suspected_node(notification: &Notification) -> Option<NodeId> {
    let Notification::Event(Event::Suspected(node)) = notification else { return None };
    Some(*node)
}

fn input(step: &Step<'_>) -> Option<Sentence> {
    let Step { before, after, .. } = step;
    Some(match step.trigger {
        Trigger::Restart if after.is_voter => {
            let round = after.round;
            let ms = after.token_timeout_ms;
            let text = format!(
                "reads round {round} from its disk, and will not vote for {ms} ms, because it may \
                 have forgotten a promise"
            );
            Sentence::new(text, rules::RESTART)
        }
        Trigger::Start | Trigger::Restart => {
            Sentence::new("starts with an empty disk", rules::PROBE)
        }
        Trigger::Message(from, message) => received(step, *from, message),
        Trigger::Synced => Sentence::routine("has synced its disk", Rule::NONE),
        Trigger::Unreachable(peer) => Sentence::routine(format!("cannot reach {peer}"), Rule::NONE),
        Trigger::Timeout(Timer::TokenLost) if step.sent().next().is_none() && !after.has_token => {
            Sentence::routine("may not start an election now", rules::MISS_TOKEN)
        }
        Trigger::Timeout(Timer::TokenLost) if !before.has_token => {
            Sentence::new("suspects that the token is lost", rules::MISS_TOKEN)
        }
        Trigger::Timeout(_) => return None,
        Trigger::Request(_) if before.waiting < after.waiting => {
            Sentence::new(format!("makes {} wait", new_waiter(step)), rules::ADMIT_CLIENT)
        }
        Trigger::Request(_) => return None,
    })
}

fn new_waiter<'a>(step: &Step<'a>) -> &'a str {
    step.after.waiters.get(step.before.waiting).map_or("a client", String::as_str)
}

fn received(step: &Step<'_>, from: NodeId, message: &Message) -> Sentence {
    let Step { before, after, .. } = step;
    match message {
        Message::Token(token) if before.fencing_token == after.fencing_token => {
            let text = format!("ignores {:?}, an outdated copy of the token", token.fencing_token);
            Sentence::new(text, rules::ACCEPT_TOKEN)
        }
        Message::Token(_) => {
            Sentence::routine(format!("receives the token from {from}"), rules::ACCEPT_TOKEN)
        }
        Message::TokenRequest(request) => Sentence::routine(
            format!("hears that {} wants the token", request.node),
            rules::RECORD_REQUEST,
        ),
        Message::Relay(to, _) => Sentence::routine(
            format!("gets a copy of the token for {to} from {from}"),
            rules::RELAY,
        ),
        Message::Taken => {
            Sentence::routine(format!("hears that {from} has granted the lock"), rules::REJECT_TRY)
        }
        Message::Announce(announce) => announced(step, from, announce),
        Message::LeaseRequest(_) => Sentence::routine(
            format!("tells {from} how long its promise lasts"),
            rules::REPORT_PROMISE,
        ),
        Message::Ack(_) if before.lease_end_ms < after.lease_end_ms => {
            Sentence::routine(format!("extends its lease with {from}'s promise"), rules::LEASE)
        }
        Message::Ack(_) => {
            Sentence::routine(format!("records {from}'s response"), rules::NOTE_PROMISE)
        }
        Message::VoteRequest(request) => voted(step, from, request),
        Message::Vote(Vote { request, is_granted, .. }) => {
            let verb = if *is_granted { "gets" } else { "does not get" };
            let vote = if request.round.is_some() { "vote" } else { "pre-vote" };
            Sentence::routine(format!("{verb} {from}'s {vote}"), rules::COUNT_VOTES)
        }
        Message::Probe(_) => {
            Sentence::routine(format!("answers {from}'s probe"), rules::ANSWER_PROBE)
        }
        Message::ProbeResponse(response) => {
            let disk =
                response.round.map_or("an empty disk".into(), |round| format!("round {round}"));
            Sentence::routine(format!("hears that {from} has {disk}"), rules::RECOVER)
        }
        Message::Admit(_) => Sentence::routine(
            format!("hears from {from} that the ring is new"),
            rules::JOIN_NEW_RING,
        ),
        Message::ChangeRequest(_) | Message::Membership(_) | Message::Removed(_) => {
            Sentence::routine(format!("hears about a view change from {from}"), Rule::NONE)
        }
        Message::Leave => Sentence::routine(format!("hears that {from} is leaving"), rules::SKIP),
        Message::PlainToken(_) => {
            Sentence::routine(format!("ignores a message from {from}"), Rule::NONE)
        }
    }
}

fn announced(step: &Step<'_>, from: NodeId, announce: &Announce) -> Sentence {
    let Step { before, after, .. } = step;
    let token = announce.fencing_token;
    if before.has_token && !after.has_token {
        let own = before.fencing_token;
        return Sentence::new(format!("drops {own:?}, because {from} has {token:?}"), rules::YIELD);
    }
    let promise = if !after.is_voter {
        "but promises nothing with an empty disk".to_owned()
    } else if after.round == token.round() {
        format!("so it promises not to vote for {} ms", after.token_timeout_ms)
    } else {
        format!("but promises nothing in round {}", after.round)
    };
    Sentence::routine(format!("hears that {from} has {token:?}, {promise}"), rules::PROMISE)
}

fn voted(step: &Step<'_>, from: NodeId, request: &VoteRequest) -> Sentence {
    let is_granted =
        step.sent().any(|(_, sent)| matches!(sent, Message::Vote(vote) if vote.is_granted));
    let (reason, rule) = match request.round {
        None if is_granted => {
            return Sentence::routine(format!("would vote for {from}"), rules::VOTE);
        }
        Some(round) if is_granted => {
            return Sentence::new(
                format!("stores round {round}, and votes for {from}"),
                rules::VOTE,
            );
        }
        Some(round) if round <= step.before.round => {
            (format!("it is already in round {}", step.before.round), rules::VOTE)
        }
        Some(_) | None if step.before.is_voter => {
            ("its promise has not expired".to_owned(), rules::KEEP_PROMISE)
        }
        Some(_) | None => ("its disk is empty".to_owned(), rules::KEEP_PROMISE),
    };
    Sentence::new(format!("does not vote for {from}, because {reason}"), rule)
}

fn sent(step: &Step<'_>, to: NodeId, message: &Message, clients: &Clients) -> Option<Sentence> {
    let is_heartbeat = matches!(step.trigger, Trigger::Timeout(Timer::Heartbeat));
    Some(match message {
        Message::Token(_) if is_heartbeat && !step.before.has_token => {
            Sentence::routine(format!("sends the token to {to} again"), rules::RESEND)
        }
        Message::Token(_) if matches!(step.trigger, Trigger::Message(_, Message::Relay(..))) => {
            Sentence::routine("forwards it", rules::RELAY)
        }
        Message::Token(token) => {
            let idle = if is_heartbeat { "idle " } else { "" };
            let rule = if clients.is_leaving(step.node) {
                rules::HAND_OVER
            } else if step.notifications().any(|event| suspected_node(event).is_some()) {
                rules::SKIP_SILENT
            } else if is_heartbeat {
                rules::CIRCULATE
            } else {
                rules::SERVE
            };
            let text = format!("passes the {idle}token to {to} as {:?}", token.fencing_token);
            Sentence::new(text, rule)
        }
        Message::TokenRequest(request) if request.node == step.node => {
            Sentence::routine(format!("requests the token from {to}"), rules::REQUEST)
        }
        Message::TokenRequest(_) => {
            Sentence::routine(format!("forwards the request to {to}"), rules::RECORD_REQUEST)
        }
        Message::Announce(_) => Sentence::routine("announces the token", rules::ANNOUNCE),
        Message::VoteRequest(VoteRequest { round: None, .. }) => {
            Sentence::new("asks who would vote for a new round", rules::PRE_VOTE)
        }
        Message::VoteRequest(VoteRequest { round: Some(round), .. }) => {
            Sentence::new(format!("requests votes for round {round}"), rules::COUNT_VOTES)
        }
        Message::Probe(_) => Sentence::routine("asks the others for their rounds", rules::PROBE),
        Message::Taken
        | Message::LeaseRequest(_)
        | Message::Ack(_)
        | Message::Vote(_)
        | Message::ProbeResponse(_)
        | Message::Admit(_)
        | Message::Relay(..)
        | Message::ChangeRequest(_)
        | Message::Membership(_)
        | Message::Removed(_)
        | Message::PlainToken(_)
        | Message::Leave => return None,
    })
}

fn notified(step: &Step<'_>, notification: &Notification, clients: &Clients) -> Option<Sentence> {
    Some(match *notification {
        Notification::Response(id, _) if clients.is_leave(id) => {
            Sentence::new("tells the others that it is leaving", rules::LEAVE)
        }
        Notification::Response(id, Ok(_)) if clients.is_start(id) => {
            Sentence::new("needs no start, because the ring has a token", Rule::NONE)
        }
        Notification::Response(id, result) => responded(step, id, result, clients),
        Notification::Revoked(_, reason) => {
            let name = step.before.lock.as_ref().map_or("a client", |lock| &lock.label);
            let (text, rule) = match reason {
                RevokeReason::Expired => {
                    (format!("revokes {name}'s expired lock"), rules::EXPIRE_LOCK)
                }
                RevokeReason::Superseded => (format!("revokes {name}'s lock"), rules::DROP_TOKEN),
                RevokeReason::Stopping => {
                    (format!("asks {name} to unlock, because it is stopping"), rules::LEAVE)
                }
            };
            Sentence::new(text, rule)
        }
        Notification::Membership(ref membership) => {
            let added = list(membership.added.keys());
            let is_own = step.after.has_token && step.after.fencing_token == membership.version;
            let rule = if is_own { rules::VIEW_CHANGE } else { rules::ADOPT };
            Sentence::new(format!("stores the added members ({added})"), rule)
        }
        Notification::Ready(true) => Sentence::new("accepts clients", rules::LEASE),
        Notification::Ready(false) => {
            Sentence::new("stops accepting clients for lack of a majority", rules::NO_MAJORITY)
        }
        Notification::TooSlow => {
            Sentence::new("stops accepting clients, because its links are slow", rules::STEP_ASIDE)
        }
        Notification::Event(Event::Created(token)) => {
            let verb = if step.before.has_token { "turns its token into" } else { "creates" };
            let is_elected = matches!(step.trigger, Trigger::Message(_, Message::Vote(_)));
            let rule = if is_elected { rules::COUNT_VOTES } else { rules::CREATE_TOKEN };
            Sentence::new(format!("{verb} {token:?}, the token of round {}", token.round()), rule)
                .with_tag(format!("{token:?}"))
        }
        Notification::Event(Event::Expired(token)) => Sentence::new(
            format!("destroys the token {token:?}, whose lease has ended"),
            rules::GIVE_UP,
        ),
        Notification::Event(Event::BecameVoter(round)) => {
            Sentence::new(format!("becomes a voter in round {round}"), voter_rule(step))
        }
        Notification::Event(Event::Received(_) | Event::Suspected(_) | Event::Recovered(_)) => {
            return None;
        }
    })
}

fn responded(
    step: &Step<'_>,
    id: RequestId,
    result: Result<Grant, Error>,
    clients: &Clients,
) -> Sentence {
    let name = clients.name(id);
    match result {
        Ok(Grant { fencing_token, left, .. }) => {
            let held = step.before.lock.as_ref().filter(|lock| lock.fencing_token == fencing_token);
            let name = held.map_or(name, |lock| &lock.label);
            let time = if NO_TIME_LIMIT / 2 < left {
                "without a time limit".to_owned()
            } else {
                format!("for {} ms", left.as_millis())
            };
            let (text, tag, rule) = match held {
                None => (
                    format!("grants {name} the lock {fencing_token:?} {time}"),
                    "lock",
                    rules::GRANT,
                ),
                Some(_) if left.is_zero() => {
                    (format!("releases {name}'s lock"), "unlock", rules::UNLOCK)
                }
                Some(_) => (format!("renews {name}'s lock {time}"), "renew", rules::EXTEND_LOCK),
            };
            Sentence::new(text, rule).with_tag(tag)
        }
        Err(error) => {
            Sentence::new(rejection(name, error), rejection_rule(step, id, error, clients))
        }
    }
}

fn rejection(name: &str, error: Error) -> String {
    let reason = match error {
        Error::Taken => "the lock is taken",
        Error::NotHeld => "that lock is not held here",
        Error::QueueFull => "too many clients are waiting",
        Error::Stopping => "the node is stopping",
        Error::CannotTry => "it cannot ask whether the lock is taken",
        Error::NoMajority => return format!("rejects {name}, who should try another node"),
    };
    format!("rejects {name}, because {reason}")
}

/// A node rejects a request when it arrives, or later while its client waits.
fn rejection_rule(step: &Step<'_>, id: RequestId, error: Error, clients: &Clients) -> Rule {
    let is_request = matches!(step.trigger, Trigger::Request(_));
    match error {
        _ if clients.is_start(id) => Rule::NONE,
        Error::NotHeld if clients.is_renewal(id) => rules::RENEW,
        Error::NotHeld => rules::UNLOCK,
        Error::Stopping if step.after.waiting < step.before.waiting => rules::LEAVE,
        Error::Taken if !is_request => rules::REJECT_TRY,
        Error::NoMajority if step.notifications().any(|it| matches!(it, Notification::TooSlow)) => {
            rules::STEP_ASIDE
        }
        Error::NoMajority if !is_request => rules::NO_MAJORITY,
        Error::Stopping | Error::Taken | Error::NoMajority | Error::QueueFull => {
            rules::ADMIT_CLIENT
        }
        Error::CannotTry => Rule::NONE,
    }
}

/// A node becomes a voter by recovering its round, or as a part of a new ring.
fn voter_rule(step: &Step<'_>) -> Rule {
    if matches!(step.trigger, Trigger::Message(_, Message::Admit(_))) {
        return rules::JOIN_NEW_RING;
    }
    let has_heard_round = matches!(
        step.trigger,
        Trigger::Message(_, Message::ProbeResponse(response)) if response.round.is_some()
    );
    if has_heard_round { rules::RECOVER } else { rules::NEW_RING }
}
