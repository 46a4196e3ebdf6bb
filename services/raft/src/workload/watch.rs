//! Watches of the shared keys, and the checks that they return every change, and do so in time.
//!
//! A watch outlives the other clients. It ends at a marker that is written after all other changes,
//! so a change that it has not returned by then is lost, and not merely late.

use std::collections::{BTreeMap, BTreeSet};

use fault_test::{CheckResult, Client, Failure, History, Operation, Outcome, Violation};
use proto::ensemble::raft::v1 as pb;
use serde_json::{Value, json};

use super::calls::{
    Retries, SECOND_US, changed_version, connect_with_long_deadline, number, record, text,
    violation,
};
use crate::client::Error;

/// The key of the marker. It begins like the shared keys.
const MARKER: &str = "k-end";
/// How many seconds with acknowledged writes a watch may be behind.
const DELAY_LIMIT: usize = 10;

/// Records the changes of the shared keys until the marker.
pub(super) async fn run(client: Client) -> Result<(), Failure> {
    let (store, run) = (connect_with_long_deadline(&client)?, format!("{}/", client.run()));
    let mut changes = loop {
        let open = store.watch(format!("{run}k"), None);
        if let Some(changes) = record(&client, "open_watch", json!({}), open, |_| json!({})).await {
            break changes;
        }
        Retries::new().wait().await;
    };
    loop {
        match changes.next().await {
            Ok(pb::Event { version, item, deleted, .. }) => {
                let item = item.unwrap_or_default();
                let key = text(item.key.strip_prefix(run.as_bytes()).unwrap_or(&item.key));
                if key == MARKER {
                    client.begin("close_watch", json!({})).succeeded(json!({}));
                    return Ok(());
                }
                let value = (!deleted).then(|| text(&item.value));
                let change = json!({ "key": key, "value": value, "version": version });
                client.begin("watch", json!({})).succeeded(change);
            }
            Err(error @ Error::Compacted { .. }) => {
                client.begin("close_watch", json!({})).failed(error);
                return Ok(());
            }
            // The watch continues where it was.
            Err(_) => _ = Retries::new().wait().await,
        }
    }
}

/// Writes the marker, and waits until each open watch has returned it.
pub(super) async fn finish(client: &Client) -> Result<(), Failure> {
    let (store, retries) = (connect_with_long_deadline(client)?, Retries::new());
    let key = format!("{}/{MARKER}", client.run()).into();
    let marker = pb::PutRequest { key, ..<_>::default() };
    let mut is_written = false;
    loop {
        // A watch that opens late needs another marker.
        is_written |= store.send(marker.clone()).await.is_ok();
        let has_time = retries.wait().await;
        let history = client.history();
        let is_open = history.of("close_watch").count() < history.succeeded("open_watch").count();
        if !has_time || (is_written && !is_open) {
            break;
        }
    }
    if is_written {
        client.begin("end_watches", json!({})).succeeded(json!({}));
    }
    Ok(())
}

/// An operation and its index in the history.
type Indexed<'a> = (usize, &'a Operation);

/// The operations of one watch.
struct Watch<'a> {
    client: u64,
    /// The index, the time and the content of each returned change.
    events: Vec<(usize, u64, &'a Value)>,
    /// The acknowledged changes that began after the watch was opened, by version.
    required: BTreeMap<u64, Indexed<'a>>,
}

fn changes(history: &History) -> BTreeMap<u64, Indexed<'_>> {
    let operations = history.operations.iter().enumerate();
    operations.filter_map(|(index, call)| Some((changed_version(call)?, (index, call)))).collect()
}

fn watches(history: &History) -> Vec<Watch<'_>> {
    let watch = |(_, open, _): (usize, &Operation, &Value)| {
        let events = history.succeeded("watch").filter(|(_, it, _)| it.client == open.client);
        let events = events.map(|(index, it, event)| (index, it.ended_us, event)).collect();
        let mut required = changes(history);
        required.retain(|_, (_, change)| open.ended_us < change.began_us);
        Watch { client: open.client, events, required }
    };
    history.succeeded("open_watch").map(watch).collect()
}

/// Checks that each watch returns the changes in order, without gaps, and with their content.
pub(super) fn check_order(history: &History) -> CheckResult {
    let watches = watches(history);
    let found = watches.iter().find_map(|watch| {
        out_of_order(watch).or_else(|| wrong_content(history, watch)).or_else(|| gap(watch))
    });
    let checked = watches.iter().map(|watch| watch.events.len()).sum();
    let title = "A watch returns every change once, in order and with its content";
    CheckResult::new("raft/gapless-watch", title, checked, found)
}

fn out_of_order(watch: &Watch) -> Option<Violation> {
    watch.events.windows(2).find_map(|pair| {
        let [first, second] = [pair[0], pair[1]].map(|(_, _, event)| number(event, "version"));
        let reason = || format!("the watch returned version {second} after {first}");
        (second <= first).then(|| violation(reason(), [pair[0].0, pair[1].0]))
    })
}

fn wrong_content(history: &History, watch: &Watch) -> Option<Violation> {
    let content = |change: &Value| format!("{} = {}", change["key"], change["value"]);
    let changes = changes(history);
    // Each write with an unknown outcome explains at most one change.
    let mut unknown = BTreeMap::<_, usize>::new();
    for (_, write) in history.of("put").chain(history.of("delete")) {
        if let Outcome::Unknown(_) = write.outcome {
            *unknown.entry(content(&write.input)).or_default() += 1;
        }
    }
    watch.events.iter().find_map(|&(index, _, event)| {
        let (version, found) = (number(event, "version"), content(event));
        let reason =
            |problem| format!("the watch returned {found} at version {version}, {problem}");
        if let Some((write, change)) = changes.get(&version) {
            let is_wrong = content(&change.input) != found;
            return is_wrong.then(|| violation(reason("which is another change"), [*write, index]));
        }
        let Some(count) = unknown.get_mut(&found).filter(|count| **count > 0) else {
            return Some(violation(reason("which no client has written then"), [index]));
        };
        *count -= 1;
        None
    })
}

fn gap(watch: &Watch) -> Option<Violation> {
    let versions = watch.events.iter().map(|(index, _, event)| (number(event, "version"), *index));
    let returned: BTreeMap<_, _> = versions.collect();
    watch.required.iter().find_map(|(version, (write, _))| {
        let (next, index) = returned.range(version..).next()?;
        let reason = || format!("the watch skipped version {version}");
        (next != version).then(|| violation(reason(), [*write, *index]))
    })
}

/// Checks that no watch stays behind while the cluster accepts writes, or in the end.
pub(super) fn check_progress(history: &History) -> CheckResult {
    let seconds = history.succeeded("put").map(|(_, put, _)| put.ended_us / SECOND_US);
    let seconds: BTreeSet<_> = seconds.collect();
    let has_ended = history.succeeded("end_watches").next().is_some();
    let compacted = history.of("close_watch").filter(|(_, close)| close.response().is_none());
    let compacted: BTreeSet<_> = compacted.map(|(_, close)| close.client).collect();
    let mut watches = watches(history);
    watches.retain(|watch| !compacted.contains(&watch.client));
    let found = watches.iter().find_map(|watch| {
        watch.required.iter().find_map(|(version, &(write, change))| {
            let position = watch.events.partition_point(|it| number(it.2, "version") < *version);
            let client = watch.client;
            let Some(&(index, at_us, _)) = watch.events.get(position) else {
                let reason =
                    format!("the watch of client {client} never reached version {version}");
                return has_ended.then(|| violation(reason, [write]));
            };
            let later = seconds.range(change.ended_us / SECOND_US + 1..);
            let delay = later.take_while(|second| **second < at_us / SECOND_US).count();
            (delay > DELAY_LIMIT).then(|| {
                let reason = format!(
                    "the watch of client {client} returned version {version} only after {delay} s \
                     in which the cluster accepted writes"
                );
                violation(reason, [write, index])
            })
        })
    });
    let checked = watches.iter().map(|watch| watch.required.len().max(watch.events.len())).sum();
    let title = "A watch never falls silent, even if its node fails or is cut off";
    let result = CheckResult::new("raft/watch-progress", title, checked, found);
    match (has_ended, compacted.is_empty()) {
        (true, true) => result,
        (false, _) => result.inconclusive("the last write was not acknowledged"),
        (true, false) => result.inconclusive("a watch fell behind the history; lower --rate"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::histories::{assert_result, history, ok, unknown};
    use super::*;

    /// One put per second, with the versions 1 to 15, and these events: time, version and value.
    fn watched(events: impl IntoIterator<Item = (u64, u64, u64)>) -> History {
        let put = |it: u64| {
            ok(it * 1_000, "put", json!({ "key": "k", "value": it }), json!({ "version": it }))
        };
        let event = |(at_ms, version, value): (u64, u64, u64)| {
            ok(at_ms, "watch", json!({}), json!({ "key": "k", "value": value, "version": version }))
        };
        let others = [
            ok(0, "open_watch", json!({}), json!({})),
            unknown(16_000, "put", json!({ "key": "k", "value": 16 })),
            ok(30_000, "end_watches", json!({}), json!({})),
        ];
        history((1..=15).map(put).chain(events.into_iter().map(event)).chain(others))
    }

    fn in_time(versions: impl IntoIterator<Item = u64>) -> Vec<(u64, u64, u64)> {
        versions.into_iter().map(|version| (version * 1_000 + 5, version, version)).collect()
    }

    #[test]
    fn complete_watch_passes_with_or_without_an_unknown_write() {
        for last in [15, 16] {
            assert_result(&check_order(&watched(in_time(1..=last))), "passed");
            assert_result(&check_progress(&watched(in_time(1..=last))), "passed");
        }
    }

    #[test]
    fn gaps_repetitions_and_wrong_contents_fail() {
        for (events, expected) in [
            (in_time([1, 3]), "skipped version 2"),
            (in_time([2, 3]), "skipped version 1"),
            (in_time([1, 1]), "version 1 after 1"),
            (vec![(1_005, 1, 2)], "another change"),
            (in_time(1..=17), "no client has written"),
            ([in_time(1..=16), vec![(17_000, 17, 16)]].concat(), "no client has written"),
        ] {
            assert_result(&check_order(&watched(events)), expected);
        }
    }

    #[test]
    fn silent_or_late_watch_fails() {
        assert_result(&check_progress(&watched([])), "never reached version 1");
        assert_result(&check_progress(&watched(in_time(1..=14))), "never reached version 15");
        let late = (1..=15).map(|version| (20_000 + version, version, version));
        assert_result(&check_progress(&watched(late)), "version 1 only after 14 s");
    }
}
