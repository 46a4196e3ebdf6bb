//! The workload of `ensemble test multicast`: clients send texts. At the end, the checkers verify
//! that all nodes have delivered the same texts in the same order.

mod bugs;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use chassis::client::AnyNode;
use fault_test::{
    CheckResult, Client, Failure, FaultKind, History, NemesisConfig, Violation, Workload,
};
use serde_json::json;
use tokio::time::{Instant, timeout_at};

use crate::client;

/// How many texts are read from each node: fewer than a restarted node receives.
const LATEST: usize = 2_000;
/// The time for all nodes to deliver everything after the faults.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
/// The last text of the sequence.
const END: &str = "end";

/// The fault test of the ordered chat.
pub static WORKLOAD: Workload = Workload {
    system: "multicast",
    about: "Clients send texts through all nodes. In the end, the texts of each node are read.",
    client: |client| Box::pin(send(client)),
    finish: Some(|client| Box::pin(read(client))),
    check: |history| {
        vec![check_total_order(history), check_agreement(history), check_fifo_order(history)]
    },
    limits: &[],
    nemesis: NemesisConfig {
        kinds: FaultKind::IN_MEMORY,
        // A majority keeps running.
        max_faulty: |nodes| nodes.saturating_sub(1) / 2,
        is_target: |_| false,
        ..NemesisConfig::of_processes("multicast-node")
    },
    bugs: bugs::BUGS,
};

async fn send(mut client: Client) -> Result<(), Failure> {
    let addresses = client.addresses("multicast-node");
    let group =
        AnyNode::new(client.connector(), &addresses, client.deadline()).map(client::Client)?;
    let mut author = group.author(&client.number.to_string());
    let mut serial = 0;
    while client.next().await {
        serial += 1;
        let text = format!("{}.{serial}", client.number);
        let operation = client.begin("send", json!({ "text": text }));
        match author.send(&[format!("{}/{text}", client.run())]).await {
            Ok(()) => operation.succeeded(json!("delivered")),
            Err(error) => operation.unknown(error),
        }
    }
    Ok(())
}

/// Reads the latest texts of each node, up to a final marker that it sends first.
async fn read(client: Client) -> Result<(), Failure> {
    let prefix = format!("{}/", client.run());
    let (connector, addresses) = (client.connector(), client.addresses("multicast-node"));
    let group =
        AnyNode::new(connector.clone(), &addresses, READ_TIMEOUT / 2).map(client::Client)?;
    let until = Instant::now() + READ_TIMEOUT;
    // If this fails, the reads below time out.
    let _ = group.author(END).send(&[format!("{prefix}{END}")]).await;
    for node in client.nodes("multicast-node") {
        let address = std::slice::from_ref(&node.address);
        let group = AnyNode::new(connector.clone(), address, READ_TIMEOUT).map(client::Client)?;
        let (mut watch, mut texts) = (group.watch(LATEST as u32), Vec::<String>::new());
        while texts.last().is_none_or(|text| text != END)
            && let Ok(Ok(batch)) = timeout_at(until, watch.next()).await
        {
            let new = batch.posts.into_iter().flat_map(|post| post.texts);
            texts.extend(new.filter_map(|text| Some(text.strip_prefix(&prefix)?.to_owned())));
        }
        for text in texts {
            client.begin("read", json!({ "node": node.service })).succeeded(text);
        }
    }
    Ok(())
}

/// Returns the texts of each node, with the indexes of their operations in the history.
fn sequences(history: &History) -> BTreeMap<&str, Vec<(&str, usize)>> {
    let mut sequences = BTreeMap::<_, Vec<_>>::new();
    for (index, operation, text) in history.succeeded("read") {
        let node = operation.input["node"].as_str().unwrap_or_default();
        sequences.entry(node).or_default().push((text.as_str().unwrap_or_default(), index));
    }
    sequences
}

fn longest(history: &History) -> Vec<(&str, usize)> {
    sequences(history).into_values().max_by_key(Vec::len).unwrap_or_default()
}

/// Checks that all sequences are the same. They may begin at different texts, so they are compared
/// backwards.
fn check_total_order(history: &History) -> CheckResult {
    let sequences = sequences(history);
    let longest = sequences.iter().max_by_key(|(_, texts)| texts.len());
    let mut violation = None;
    for (node, texts) in &sequences {
        let Some((other, all)) = longest else { continue };
        let mut pairs = texts.iter().rev().zip(all.iter().rev());
        if let Some(((text, index), (expected, other_index))) =
            pairs.find(|((one, _), (two, _))| one != two)
        {
            let reason = format!("{node} has {text} where {other} has {expected}");
            violation = Some(Violation { reason, operations: vec![*index, *other_index] });
        }
    }
    let title = "All nodes deliver the same texts in the same order";
    let checked = sequences.values().map(Vec::len).sum();
    CheckResult::new("multicast/same-sequence", title, checked, violation)
}

fn check_agreement(history: &History) -> CheckResult {
    let sequence = longest(history);
    let texts: BTreeSet<_> = sequence.iter().map(|(text, _)| *text).collect();
    // Earlier texts may have been left out of a long sequence.
    let first = sequence.first().filter(|_| LATEST <= sequence.len());
    let first = first.and_then(|(text, _)| {
        history.of("send").find(|(_, operation)| operation.input["text"] == *text)
    });
    let since = first.map_or(0, |(_, operation)| operation.ended_us);
    let sent = history.succeeded("send").filter(|(_, operation, _)| since <= operation.began_us);
    let (mut checked, mut violation) = (0, None);
    for (index, operation, _) in sent.filter(|_| !texts.is_empty()) {
        checked += 1;
        let text = operation.input["text"].as_str().unwrap_or_default();
        if !texts.contains(text) && violation.is_none() {
            let reason = format!("{text} was delivered, and then lost");
            violation = Some(Violation { reason, operations: vec![index] });
        }
    }
    let title = "A text that one node has delivered is delivered by all";
    CheckResult::new("multicast/uniform-agreement", title, checked, violation)
}

/// Checks that the texts `3.1`, `3.2`, … of client 3 keep their order, and that none is duplicated.
fn check_fifo_order(history: &History) -> CheckResult {
    let sequence = longest(history);
    let (mut latest, mut violation) = (BTreeMap::new(), None);
    for (text, index) in &sequence {
        let Some((author, serial)) = text.split_once('.') else { continue };
        let serial: Option<u64> = serial.parse().ok();
        let before = latest.insert(author, (serial, *index));
        if let Some((_, other)) = before.filter(|(before, _)| serial <= *before) {
            let reason = format!("{text} is delivered out of order or twice");
            violation = Some(Violation { reason, operations: vec![other, *index] });
        }
    }
    let title = "The texts of each client keep their order, and none is delivered twice";
    CheckResult::new("multicast/fifo-order", title, sequence.len(), violation)
}
