//! Descriptions of requests, nodes and messages.

use simulator::{Label, list};
use tokenring_protocol::{FencingToken, Lock, Message, Request, View, Vote, VoteRequest};

pub(crate) fn describe_request(request: &Request) -> String {
    match request {
        Request::Lock(_, Lock { label, is_try, .. }) => {
            let verb = if *is_try { "try to lock" } else { "lock" };
            format!("{verb} for {label}")
        }
        Request::Renew(_, fencing_token) => format!("renew {fencing_token:?}"),
        // In Le Lann's ring, the counter doesn't identify a lock.
        Request::Unlock(_, counter) if counter.round() == 0 => "unlock".to_owned(),
        Request::Unlock(_, fencing_token) => format!("unlock {fencing_token:?}"),
        Request::Cancel(_) => "cancel".to_owned(),
        Request::Start(_) => "start".to_owned(),
        Request::Leave(_) => "leave".to_owned(),
    }
}

pub(crate) fn describe_node(view: &View) -> String {
    if view.is_textbook {
        let counter = view.fencing_token;
        return match (&view.lock, view.has_token) {
            (Some(lock), _) => format!("it keeps token {counter} for {}", lock.label),
            (None, true) => format!("it has token {counter}"),
            (None, false) if counter.0 == 0 => "it has not seen the token".to_owned(),
            (None, false) => format!("it last saw token {counter}"),
        };
    }
    let members = list(view.ring.iter().map(|member| &member.name));
    let knows = if view.has_token { "holds" } else { "has seen" };
    format!(
        "it is in round {}, {knows} {:?}, and its members are {members}",
        view.round, view.fencing_token
    )
}

pub(crate) fn label(message: &Message) -> Label {
    let label =
        |kind: &str, color, text: &str, fields| Label { fields, ..Label::new(kind, text, color) };
    let routine =
        |kind, color, fields| Label { is_routine: true, ..label(kind, color, "", fields) };
    let response = |label| Label { is_response: true, ..label };
    let round = |round: u64| ("round", round.to_string());
    let fencing = |token: FencingToken| ("fencing token", format!("{token:?}"));
    match message {
        Message::PlainToken(token) => {
            let counter = token.counter.to_string();
            label("Token", 7, &counter, vec![("counter", counter.clone())])
        }
        Message::Token(token) => {
            let text = format!("{:?}", token.fencing_token);
            let queue = ("queue", list(token.requesters.keys()));
            label("Token", 7, &text, vec![fencing(token.fencing_token), queue])
        }
        Message::Relay(to, token) => {
            routine("Relay", 7, vec![("for", to.to_string()), fencing(token.fencing_token)])
        }
        Message::TokenRequest(request) => {
            let fields = vec![("requester", request.node.to_string()), round(request.round)];
            label("Request", 0, &format!("for {}", request.node), fields)
        }
        Message::Taken => response(label("Request", 0, "taken", Vec::new())),
        Message::Announce(announce) => {
            routine("Announce", 5, vec![fencing(announce.fencing_token)])
        }
        Message::LeaseRequest(request) => routine("Lease", 1, vec![round(request.round)]),
        Message::Ack(ack) => {
            let promise = ("promise", format!("{} ms", ack.promised_us / 1_000));
            response(routine("Lease", 1, vec![round(ack.round), promise]))
        }
        Message::VoteRequest(VoteRequest { round: None, .. }) => {
            label("Vote", 2, "pre-vote?", Vec::new())
        }
        Message::VoteRequest(VoteRequest { round: Some(new), .. }) => {
            label("Vote", 2, &format!("round {new}?"), vec![round(*new)])
        }
        Message::Vote(Vote { round: own, is_granted, .. }) => {
            let text = if *is_granted { "yes" } else { "no" };
            response(label("Vote", 2, text, vec![round(*own), ("granted", text.to_owned())]))
        }
        Message::Probe(_) => routine("Probe", 6, Vec::new()),
        Message::ProbeResponse(reply) => {
            response(routine("Probe", 6, reply.round.map(round).into_iter().collect()))
        }
        Message::Admit(admit) => routine("Admit", 4, vec![round(admit.round)]),
        Message::ChangeRequest(_) | Message::Membership(_) | Message::Removed(_) => {
            routine("Membership", 3, Vec::new())
        }
        Message::Leave => label("Leave", 3, "leaves", Vec::new()),
    }
}
