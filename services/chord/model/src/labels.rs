//! Describes requests and messages in words. Fingers and successors are numbered from 1, as in the
//! paper.

use std::borrow::Cow;

use chord_protocol::{
    Action, Body, Hop, Id, Item, Key, Listing, Message, Operation, Outcome, Peer, PeerRequest,
    PeerResponse, Reason, Rejection, Step,
};
use chord_store::{Chord, Request};
use protocol::Protocol as _;
use simulator::{Label, list};

pub(crate) type Fields = Vec<(&'static str, String)>;

/// A name in the legend, and its color.
type Kind = (&'static str, u8);

const STABILIZE: Kind = ("Stabilize", 0);
const LEASE: Kind = ("Lease", 6);
const ELECTION: Kind = ("Election", 2);
const LOOKUP: Kind = ("Lookup", 1);
const COPY: Kind = ("Copy", 4);
const KEYS: Kind = ("Move keys", 4);

/// A key, or a value without its padding.
pub(crate) fn text(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes.split(|byte| *byte == 0).next().unwrap_or_default())
}

/// A key as in a request.
pub(crate) fn describe_key(id: Id, key: &Key) -> String {
    if text(key) == id.to_string() { id.to_string() } else { format!("{}@{id}", text(key)) }
}

pub(crate) fn describe_interval(chord: &Chord) -> String {
    chord.ready().map_or("serves nothing".to_owned(), |ids| format!("serves {ids:?}"))
}

pub(crate) fn describe_node(chord: &Chord) -> String {
    let phase = chord.view().phase;
    let before = chord.ring().predecessor().map_or("none".to_owned(), name);
    if !chord.ring().config().additions.successor_list {
        let after = name(chord.ring().successor());
        return format!(
            "{phase}, predecessor {before}, successor {after}, {}",
            describe_interval(chord)
        );
    }
    let after = chord.ring().successors();
    format!("{phase}, predecessor {before}, successors {after:?}, {}", describe_interval(chord))
}

pub(crate) fn name(peer: &Peer) -> String {
    peer.node().to_string()
}

pub(crate) fn describe_request(request: &Request) -> String {
    match request {
        Request::Execute(_, operation, ..) => describe_operation(operation),
        Request::Leave => "leave".to_owned(),
        Request::Stop => "stop".to_owned(),
        Request::Forget(ids) => format!("forget {}", list(ids)),
        Request::Cancel(_) | Request::SetContacts(_) | Request::WrongPeer(_) => {
            format!("{request:?}")
        }
    }
}

pub(crate) fn describe_operation(Operation { id, key, action, .. }: &Operation) -> String {
    let key = describe_key(*id, key);
    match action {
        Action::Locate => format!("locate {id}"),
        Action::Find => format!("find {key}"),
        Action::Overwrite(value) => format!("save {key}={}", text(value)),
        Action::Save(value) => format!("insert {key}={}", text(value)),
        Action::Remove => format!("remove {key}"),
        Action::List { .. } => format!("list after {key}"),
    }
}

pub(crate) fn describe_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Located(_) => "located",
        Outcome::Found(value) => return format!("found {}", text(value)),
        Outcome::Missing => "no such key",
        Outcome::Saved => "saved",
        Outcome::Exists => "key already exists",
        Outcome::Removed => "removed",
        Outcome::Listed(Listing { keys, next }) => {
            let name = |(id, key): &(Id, Key)| describe_key(*id, key);
            let rest =
                next.as_ref().map_or("the end".to_owned(), |key| format!("next {}", name(key)));
            return format!("listed {} ({rest})", list(keys.iter().map(name)));
        }
        Outcome::Rejected(Rejection::NotResponsible(peer)) => return format!("ask {}", name(peer)),
        Outcome::Rejected(Rejection::NotReady) => "not ready",
        Outcome::Rejected(Rejection::NoQuorum) => "no quorum",
        Outcome::Rejected(Rejection::Outdated) => "outdated",
        Outcome::Rejected(Rejection::Busy) => "busy",
        Outcome::Rejected(Rejection::Full) => "full",
    }
    .to_owned()
}

pub(crate) fn describe_reason(reason: Reason) -> String {
    match reason {
        Reason::Entry => "entry node".to_owned(),
        Reason::Finger(index) => format!("finger {}", index + 1),
        Reason::Successor(index) => format!("successor {}", index + 1),
        Reason::Responsible => "responsible".to_owned(),
        Reason::Redirected => "redirected".to_owned(),
    }
}

/// The id and the hops of a lookup. `panel/stage.js` reads these fields to draw it.
pub(crate) fn path(id: Id, path: &[Hop]) -> Fields {
    let hop = |(at, hop): (usize, &Hop)| {
        // The last node may still respond.
        let silence = if hop.responded || at + 1 == path.len() { "" } else { ", no response" };
        ("hop", format!("{}, {}{silence}", name(&hop.peer), describe_reason(hop.reason)))
    };
    [("id", id.to_string())].into_iter().chain(path.iter().enumerate().map(hop)).collect()
}

fn routine((kind, color): Kind, fields: Fields) -> Label {
    Label { kind: kind.to_owned(), color, fields, is_routine: true, ..Label::default() }
}

fn lookup(text: String, fields: Fields) -> Label {
    Label { text, is_routine: false, ..routine(LOOKUP, fields) }
}

pub(crate) fn label(message: &Message) -> Label {
    match &message.body {
        Body::Request { request, .. } => label_request(request),
        Body::Response { response, .. } => Label { is_response: true, ..label_response(response) },
        Body::Route(route) => {
            lookup(describe_operation(&route.operation), path(route.operation.id, &route.path))
        }
        Body::Routed { outcome, .. } => Label { is_response: true, ..label_outcome(outcome) },
        Body::Count(count) => routine(STABILIZE, vec![("members", count.nodes.to_string())]),
    }
}

fn moved_keys(items: &[Item]) -> Label {
    let keys = list(items.iter().map(|item| item.id));
    Label { is_routine: items.is_empty(), ..routine(KEYS, vec![("keys", keys)]) }
}

fn label_outcome(outcome: &Outcome) -> Label {
    lookup(describe_outcome(outcome), vec![("result", describe_outcome(outcome))])
}

fn label_request(request: &PeerRequest) -> Label {
    let call = |name: &str| ("call", name.to_owned());
    match request {
        PeerRequest::GetInfo => routine(STABILIZE, vec![call("get neighbors")]),
        PeerRequest::Notify => routine(STABILIZE, vec![call("notify")]),
        PeerRequest::Leave { .. } => routine(STABILIZE, vec![call("leave")]),
        PeerRequest::NextHop { id, excluded, .. } => {
            routine(LOOKUP, vec![("find_successor", id.to_string()), ("without", list(excluded))])
        }
        PeerRequest::Execute { operation, .. } => {
            lookup(describe_operation(operation), vec![call(&describe_operation(operation))])
        }
        PeerRequest::Vote { interval, proposal, step } => {
            let kind = if matches!(step, Step::Commit { .. }) { LEASE } else { ELECTION };
            let ids = format!("{interval:?}");
            let term = proposal.term.to_string();
            routine(kind, vec![call(step_name(step)), ("ids", ids), ("term", term)])
        }
        PeerRequest::GetAssignments(interval) => {
            routine(ELECTION, vec![call("get the group"), ("ids", format!("{interval:?}"))])
        }
        PeerRequest::Preload => routine(COPY, vec![call("preload")]),
        PeerRequest::PullKeys { .. } => routine(KEYS, vec![call("pull keys")]),
        PeerRequest::HandOver(items) => moved_keys(items),
        PeerRequest::Replicate(_, items) => {
            let keys = list(items.iter().map(|item| item.id));
            Label { is_routine: false, ..routine(COPY, vec![("keys", keys)]) }
        }
        PeerRequest::Compare { interval, .. } => {
            routine(COPY, vec![call("compare"), ("ids", format!("{interval:?}"))])
        }
        PeerRequest::Reconcile(_, page) => {
            let keys = list(page.versions.iter().map(|(id, ..)| id));
            routine(COPY, vec![call("reconcile"), ("keys", keys)])
        }
    }
}

pub(crate) fn step_name(step: &Step) -> &'static str {
    match step {
        Step::Prepare => "prepare",
        Step::Discard(_) => "discard",
        Step::Accept(_) => "accept",
        Step::Commit { .. } => "commit",
    }
}

fn label_response(response: &PeerResponse) -> Label {
    let copy = |result: &str| routine(COPY, vec![("result", result.to_owned())]);
    match response {
        PeerResponse::Info(info) => {
            let predecessor = ("predecessor", list(info.predecessor.iter().map(name)));
            let successors = ("successors", list(info.successors.iter().map(name)));
            routine(STABILIZE, vec![predecessor, successors])
        }
        PeerResponse::NextHop(next) => {
            let next =
                next.iter().map(|(to, why)| format!("{}, {}", name(to), describe_reason(*why)));
            routine(LOOKUP, vec![("next", list(next))])
        }
        PeerResponse::Executed(outcome) => label_outcome(outcome),
        PeerResponse::Voted(vote) => {
            let kind = if vote.fingerprint.is_some() { LEASE } else { ELECTION };
            routine(kind, vec![("granted", vote.is_granted.to_string())])
        }
        PeerResponse::Assignments(groups) => {
            routine(ELECTION, vec![("groups", groups.len().to_string())])
        }
        PeerResponse::Keys(items) => moved_keys(items.as_deref().unwrap_or_default()),
        PeerResponse::HandedOver(is_taken) => routine(KEYS, vec![("taken", is_taken.to_string())]),
        PeerResponse::Preloaded(is_done) => copy(if *is_done { "take over" } else { "wait" }),
        PeerResponse::WrongProposal => copy("wrong term"),
        PeerResponse::Replicated => copy("stored"),
        PeerResponse::Compared(None) => copy("same keys"),
        PeerResponse::Compared(Some(_)) => copy("different keys"),
        PeerResponse::Reconciled { newer_items, .. } => {
            routine(COPY, vec![("keys", list(newer_items.iter().map(|item| item.id)))])
        }
    }
}
