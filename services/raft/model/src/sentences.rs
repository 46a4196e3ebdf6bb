//! Describes each step of a node in one sentence. Section numbers refer to the Raft paper unless
//! the rule names Ongaro's dissertation. If a rule isn't in Figure 2, its text starts with the name
//! of the addition that it belongs to.

mod elections;
mod replication;

use protocol::{Effect, NodeId};
use raft_protocol::{Config, Error, RoleView, ServerEvent, Timer};
use raft_store::Output;
use raft_store::replicated::{Message, Notification, Record};
use simulator::{NarratedStep, Rule, Sentence, Trigger, rule};

use crate::RaftModel;
use crate::labels::{describe_change, describe_error, describe_value, entries};

type Step<'a> = NarratedStep<'a, RaftModel>;

// Rules that are implemented by more than one function.
const EARLIER_TERM: &str = "A node rejects requests from an earlier term (§5.1)";
const READ_INDEX: &str =
    "A read waits until a majority has confirmed that the leader still leads (§8)";
const SNAPSHOT: &str = "A snapshot replaces the entries that it contains (§7)";
const FORWARDING: &str =
    "Forwarding: a follower passes a request on to the leader (dissertation §6.2)";
const ONE_CHANGE: &str =
    "Members change one at a time, and a change applies once it is in the log (dissertation §4.1)";

const PERSISTENCE: Rule = rule!(
    "The term, the vote and the log are on disk; the commit index is not (Figure 2)",
    "protocol/src/restart.rs",
    replay,
    "match record"
);
const LATER_TERM: Rule = rule!(
    "A node that sees a later term adopts it and becomes a follower (§5.1)",
    "protocol/src/figure_2/all_servers.rs",
    observe_term,
    "if self.current_term < term"
);
const CHECK_QUORUM: Rule = rule!(
    "Check-quorum: a leader without a majority steps down, so that its clients can try another \
     node (dissertation §6.2)",
    "protocol/src/additions/check_quorum.rs",
    check_quorum,
    "!self.is_quorum(&active)"
);
const HANDOVER: Rule = rule!(
    "Handover: a leader that is much farther from a majority than a follower gives up its job",
    "protocol/src/additions/handover.rs",
    closer_voter,
    "let closer"
);
const COMMIT_BROADCAST: Rule = rule!(
    "Commit broadcast: the leader sends a new commit index before its next heartbeat",
    "protocol/src/additions/commit_broadcast.rs",
    broadcast_commit_index,
    "for peer in"
);
const TAKE_OVER: Rule = rule!(
    "A leader hands over by making a follower with a complete log time out (dissertation §3.10)",
    "protocol/src/membership.rs",
    on_timeout_now,
    "if term == self.current_term"
);
const NO_OP_ON_DEMAND: Rule = rule!(
    "A leader knows what is committed only after committing an entry from its term (§8)",
    "protocol/src/additions/no_op.rs",
    ensure_entry_of_term,
    "if matches!"
);
const APPEND: Rule = rule!(
    "The leader appends each command to its log (§5.3)",
    "protocol/src/figure_2/leaders.rs",
    append,
    "self.log.push"
);
const NOT_LEADER: Rule = rule!(
    "A node that is not the leader rejects clients, and says who the leader is if it knows (§8)",
    "protocol/src/additions/forwarding.rs",
    forward_target,
    "(leader, _) =>"
);
const APPEND_CHANGE: Rule =
    rule!(ONE_CHANGE, "protocol/src/membership.rs", reconfigure, "self.append");
const REJECT_CHANGE: Rule =
    rule!(ONE_CHANGE, "protocol/src/membership.rs", configuration_after, "self.change_pending()");
const FORWARD_COMMAND: Rule =
    rule!(FORWARDING, "protocol/src/additions/forwarding.rs", forward_command, "Ok(leader) =>");
const FORWARD_CHANGE: Rule =
    rule!(FORWARDING, "protocol/src/additions/forwarding.rs", forward, "Ok(to) =>");
const TAKE_SNAPSHOT: Rule =
    rule!(SNAPSHOT, "protocol/src/snapshot.rs", take_snapshot, "self.write_snapshot");
const RECEIVE_CHUNK: Rule =
    rule!(SNAPSHOT, "protocol/src/snapshot.rs", on_install_snapshot, "match incoming.receive");
const NEXT_CHUNK: Rule =
    rule!(SNAPSHOT, "protocol/src/snapshot.rs", on_install_snapshot_response, "self.send_chunks");
const INSTALL_SNAPSHOT: Rule = rule!(SNAPSHOT, "protocol/src/snapshot.rs", install, "self.restore");
const HOLD_READ: Rule =
    rule!(READ_INDEX, "protocol/src/read_index.rs", on_read, "if let Role::Leader");
const FOLLOWER_READ: Rule =
    rule!(READ_INDEX, "protocol/src/read_index.rs", on_read_index, "if self.knows_commit_index()");
const AWAIT_READ_INDEX: Rule =
    rule!(READ_INDEX, "protocol/src/read_index.rs", on_read_index_response, "Ok(index) =>");

pub(crate) fn explain(step: &Step, config: &Config) -> Sentence {
    let me = step.node;
    let view = step.after;
    let mut sentence = match step.trigger {
        Trigger::Start => {
            Sentence::new(format!("{me} starts as a follower with an empty log"), Rule::NONE)
        }
        Trigger::Restart => {
            let vote =
                view.vote.map_or("no vote".to_owned(), |node| format!("its vote for {node}"));
            let term = view.term.0;
            let last = view.last.0;
            let log = if last == 0 {
                "an empty log".to_owned()
            } else {
                format!("its log up to entry {last}")
            };
            Sentence::new(
                format!(
                    "{me} restarts as a follower and reads term {term}, {vote} and {log} from \
                     its disk"
                ),
                PERSISTENCE,
            )
        }
        Trigger::Unreachable(peer) => elections::on_unreachable(step, *peer),
        Trigger::Synced => replication::on_synced(step),
        Trigger::Timeout(timer) => on_timeout(step, *timer, config),
        Trigger::Request(request) => on_request(step, request, "a client"),
        Trigger::Message(from, message) => on_message(step, *from, message, config),
    };
    let clauses: Vec<_> =
        step.notifications().filter_map(|notice| describe_notification(step, notice)).collect();
    for same in clauses.chunk_by(|one, other| one == other) {
        sentence.text += &format!("; {}", same[0]);
        if 1 < same.len() {
            sentence.text += &format!(" ({} times)", same.len());
        }
        sentence.is_routine = false;
    }
    if step.before.term < view.term {
        sentence.with_tag(format!("t{}", view.term.0))
    } else {
        sentence
    }
}

fn on_timeout(step: &Step, timer: Timer, config: &Config) -> Sentence {
    let me = step.node;
    match timer {
        Timer::Election => elections::on_timeout(step, config),
        Timer::Heartbeat if step.after.role != RoleView::Leader => on_step_down(step),
        Timer::Heartbeat => replication::on_heartbeat(step),
        Timer::Flush => replication::on_flush(step),
        Timer::Commit => Sentence::routine(
            format!("{me} sends its commit index, {}, to the followers", step.after.commit.0),
            COMMIT_BROADCAST,
        ),
        Timer::Expiry => Sentence::routine(format!("{me} looks for expired leases"), Rule::NONE),
        Timer::Transfer => {
            Sentence::new(format!("{me} gives up on the leadership transfer"), Rule::NONE)
        }
    }
}

fn on_step_down(step: &Step) -> Sentence {
    let me = step.node;
    let (text, rule) = match step
        .sent()
        .find(|(_, sent)| matches!(sent, Message::TimeoutNow { .. }))
    {
        Some((to, _)) => (format!("its links are slow, and asks {to} to take over"), HANDOVER),
        None => ("it has not heard from a majority for an election timeout".into(), CHECK_QUORUM),
    };
    Sentence::new(format!("{me} steps down because {text}"), rule)
}

fn on_message(step: &Step, from: NodeId, message: &Message, config: &Config) -> Sentence {
    let me = step.node;
    match message {
        Message::RequestVote(request) => elections::on_request_vote(step, from, *request),
        Message::RequestVoteResponse(response) => elections::on_response(step, from, *response),
        Message::AppendEntries(request) => {
            replication::on_append_entries(step, from, request, config)
        }
        Message::AppendEntriesResponse(response) => {
            replication::on_response(step, from, *response, config)
        }
        Message::InstallSnapshot(request) if step.before.snapshot < step.after.snapshot => {
            let content = entries(1, request.last_included.index.0);
            Sentence::new(
                format!("{me} installs the snapshot from {from} in place of {content}"),
                INSTALL_SNAPSHOT,
            )
        }
        Message::InstallSnapshot(request) => Sentence::routine(
            format!("{me} receives chunk {} of a snapshot from {from}", request.chunk_index),
            RECEIVE_CHUNK,
        ),
        Message::InstallSnapshotResponse(response) => Sentence::routine(
            format!(
                "{me} learns that {from} needs chunk {} of the snapshot next",
                response.next_chunk
            ),
            NEXT_CHUNK,
        ),
        Message::TimeoutNow { .. } if step.before.term < step.after.term => Sentence::new(
            format!(
                "{me} starts an election for term {} immediately, at {from}'s request",
                step.after.term.0
            ),
            TAKE_OVER,
        ),
        Message::TimeoutNow { .. } => {
            Sentence::routine(format!("{me} ignores an old request to take over"), Rule::NONE)
        }
        Message::Propose(_, _, command) => {
            on_request(step, &format!("{:?}", command.action), &from.to_string())
        }
        Message::ConfChange(_, change) => {
            on_request(step, &describe_change(change), &from.to_string())
        }
        Message::ReadIndex(_) => {
            Sentence::new(format!("{from} asks {me} which entries a read must see"), FOLLOWER_READ)
        }
        Message::ReadIndexResponse(_, Ok(index)) => Sentence::new(
            format!("{me} learns from {from} that its read must see entry {}", index.0),
            AWAIT_READ_INDEX,
        ),
        Message::ReadIndexResponse(..)
        | Message::ProposeRejected(..)
        | Message::ConfChangeResponse(..) => Sentence::routine(
            format!("{me} gets {from}'s response to a request that it forwarded"),
            Rule::NONE,
        ),
    }
}

fn on_request(step: &Step, request: &str, sender: &str) -> Sentence {
    let me = step.node;
    let view = step.after;
    let has_snapshot = |effect: &_| {
        matches!(effect, Effect::Persist(Record::Compact(_)) | Effect::Write(Record::Compact(_)))
    };
    if step.effects.iter().any(has_snapshot) {
        let content = entries(1, view.snapshot.0);
        return Sentence::new(
            format!(
                "{me} writes its state machine to a snapshot and removes {content} from its log"
            ),
            TAKE_SNAPSHOT,
        );
    }
    let has_appended = step.before.last < view.last;
    if has_appended && step.protocol.entry(view.last).is_some_and(|entry| entry.is_noop()) {
        return Sentence::new(
            format!("{me} receives “{request}”, and first appends a no-op as entry {}", view.last),
            NO_OP_ON_DEMAND,
        );
    }
    if has_appended {
        let is_change = view.change_pending && !step.before.change_pending;
        let rule = if is_change { APPEND_CHANGE } else { APPEND };
        return Sentence::new(
            format!(
                "{me} appends “{request}” to its log as entry {} in term {}",
                view.last.0, view.term.0
            ),
            rule,
        );
    }
    let is_forwarded =
        |message: &Message| matches!(message, Message::Propose(..) | Message::ConfChange(..));
    if let Some((leader, message)) = step.sent().find(|(_, message)| is_forwarded(message)) {
        let rule =
            if matches!(message, Message::Propose(..)) { FORWARD_COMMAND } else { FORWARD_CHANGE };
        return Sentence::new(format!("{me} forwards “{request}” to the leader, {leader}"), rule);
    }
    if step
        .notifications()
        .any(|notice| matches!(notice, Notification::Failed(_, Error::NotLeader(_))))
    {
        return Sentence::new(
            format!("{me} is not the leader, so it rejects “{request}”"),
            NOT_LEADER,
        );
    }
    if request.starts_with("get ") && step.notifications().next().is_none() {
        Sentence::new(
            format!("{me} holds back “{request}” until it knows that its copy is current"),
            HOLD_READ,
        )
    } else {
        let is_early = |notice: &_| matches!(notice, Notification::Failed(_, Error::ChangePending));
        let rule = if step.notifications().any(is_early) { REJECT_CHANGE } else { Rule::NONE };
        Sentence::new(format!("{me} receives “{request}” from {sender}"), rule)
    }
}

/// What the clients and the operator see of a step.
fn describe_notification(step: &Step, notification: &Notification) -> Option<String> {
    if let Notification::Failed(_, error) = notification {
        return Some(format!("its client gets an error: {}", describe_error(error)));
    }
    if matches!(notification, Notification::Event(ServerEvent::Removed)) {
        return Some("it is no longer a member".to_owned());
    }
    let Notification::Response(_, response, _) = notification else {
        let is_change = matches!(notification, Notification::Done(_))
            && !matches!(step.trigger, Trigger::Request(_));
        return is_change.then(|| "the operator learns that the change is done".to_owned());
    };
    let Ok(Output::Range(range)) = &response.outcome else {
        return Some("it acknowledges the write to its client".to_owned());
    };
    let item = range.items.first();
    let value = item.map(|(_, item)| format!("“{}”", describe_value(&item.value)));
    Some(format!("its client reads {}", value.as_deref().unwrap_or("no value")))
}

/// Describes a step in which a response revealed a later term.
fn on_later_term(step: &Step, from: NodeId) -> Sentence {
    let me = step.node;
    let term = step.after.term.0;
    let change = match step.before.role {
        RoleView::Follower => "adopts it",
        RoleView::PreCandidate | RoleView::Candidate => "becomes a follower",
        RoleView::Leader => "steps down",
    };
    Sentence::new(
        format!("{me} sees the later term {term} in {from}'s response and {change}"),
        LATER_TERM,
    )
}
