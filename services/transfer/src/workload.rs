//! The workload of `ensemble test transfer`: clients upload and download a few files, and the
//! checker compares their hashes.

mod bugs;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Instant;

use fault_test::{
    CheckResult, Failure, History, NemesisConfig, Operation, Outcome, Violation, Workload,
};
use rand::{Rng as _, RngCore as _};
use serde_json::json;

use crate::client::{Addresses, Client, GetOptions, View};

/// Few files, so that clients send the same one.
const FILES: u32 = 5;
/// The sizes of the files. None is empty, because two empty files have the same hash.
const SIZES: std::ops::Range<usize> = 16..300_000;
/// Bytes per second, low enough that faults hit running transfers.
const RATE: u64 = 2_000_000;
/// The response if the server does not have the file.
const MISSING: &str = "missing";

/// The fault test of the file transfer.
pub static WORKLOAD: Workload = Workload {
    system: "transfer",
    about: "Clients send and receive five files, which they replace again and again.",
    client: |client| Box::pin(put_and_get(client)),
    finish: None,
    check,
    limits: &[],
    nemesis: NemesisConfig::of_processes("transfer"),
    bugs: bugs::BUGS,
};

/// Returns a short hash of the content.
fn hash(content: &[u8]) -> String {
    blake3::hash(content).to_hex()[..16].to_owned()
}

async fn put_and_get(mut client: fault_test::Client) -> Result<(), Failure> {
    let address = client.other_addresses("transfer", "port").await?.remove(0);
    let server = tokio::task::spawn_blocking(move || Addresses::resolve(&address));
    let (handshake_timeout, key) = (client.deadline(), client.setting("TRANSFER_KEY"));
    let key = key.map(|key| key.trim().to_owned()).filter(|key| !key.is_empty());
    let transfer =
        Client { key, rate_limit: Some(RATE), ..Client::new(server.await??, handshake_timeout) };
    while client.next().await {
        let file = format!("f{}", client.random.random_range(1..=FILES));
        let (name, transfer) = (format!("{}-{file}", client.run()), transfer.clone());
        if client.random.random() {
            let mut content = vec![0; client.random.random_range(SIZES)];
            client.random.fill_bytes(&mut content);
            let hash = hash(&content);
            let input = json!({ "file": file, "size": content.len(), "hash": hash });
            let call = client.begin("put", input);
            match tokio::task::spawn_blocking(move || put(&transfer, &name, &content)).await? {
                Ok(()) => call.succeeded(hash),
                Err(error) => call.unknown(format!("{error:#}")),
            }
        } else {
            let call = client.begin("get", json!({ "file": file }));
            match tokio::task::spawn_blocking(move || get(&transfer, &name)).await? {
                Ok(content) => call.succeeded(hash(&content)),
                Err(error) if error.to_string().contains("no such file") => call.succeeded(MISSING),
                Err(error) => call.failed(format!("{error:#}")),
            }
        }
    }
    Ok(())
}

/// Aborts a transfer that takes much longer than a restart of the server.
fn abort_when_stuck(transfer: &Client) -> impl FnMut(&View) -> bool + use<> {
    let until = Instant::now() + 5 * transfer.handshake_timeout;
    move |_| Instant::now() < until
}

fn put(transfer: &Client, name: &str, content: &[u8]) -> anyhow::Result<()> {
    let mut file = tempfile::tempfile()?;
    file.write_all(content)?;
    transfer.put(file, name, false, &mut abort_when_stuck(transfer)).map(drop)
}

fn get(transfer: &Client, name: &str) -> anyhow::Result<Vec<u8>> {
    let directory = tempfile::tempdir()?;
    transfer.get(name, directory.path(), GetOptions::default(), &mut abort_when_stuck(transfer))?;
    Ok(std::fs::read(directory.path().join(name))?)
}

fn file(call: &Operation) -> &str {
    call.input["file"].as_str().unwrap_or_default()
}

fn check(history: &History) -> Vec<CheckResult> {
    let calls = &history.operations;
    let mut puts: Vec<_> = history.succeeded("put").map(|(index, ..)| index).collect();
    puts.sort_unstable_by_key(|index| calls[*index].ended_us);
    // For each file: the time of each successful put, and the newest put that had succeeded by
    // then.
    let mut stored = BTreeMap::<_, Vec<(u64, usize)>>::new();
    for index in puts {
        let stored = stored.entry(file(&calls[index])).or_default();
        let newest = stored.last().map_or(index, |(_, newest)| *newest);
        let newest = [newest, index].into_iter().max_by_key(|index| calls[*index].began_us);
        stored.push((calls[index].ended_us, newest.unwrap_or(index)));
    }
    let sent =
        history.of("put").map(|(index, put)| ((file(put), put.input["hash"].as_str()), index));
    let sent: BTreeMap<_, _> = sent.collect();
    let violation = history.succeeded("get").find_map(|(index, get, hash)| {
        // The newest file that the server certainly had when this call began.
        let stored = stored.get(file(get)).map_or(&[][..], |stored| stored);
        let known = stored.partition_point(|(ended_us, _)| *ended_us < get.began_us);
        let newest = known.checked_sub(1).map(|last| stored[last].1);
        let source = sent.get(&(file(get), hash.as_str())).copied();
        let (reason, others) = match (source, newest) {
            (None, None) if *hash == MISSING => return None,
            (None, Some(newest)) if *hash == MISSING => {
                ("it was stored, and is missing", vec![newest])
            }
            (None, _) => {
                let puts = history.of("put").filter(|(_, put)| file(put) == file(get));
                let before = puts.filter(|(_, put)| {
                    put.began_us < get.began_us && !matches!(put.outcome, Outcome::Failed(_))
                });
                let last = before.max_by_key(|(_, put)| put.began_us).map(|(index, _)| index);
                ("no client has sent this content", newest.or(last).into_iter().collect())
            }
            (Some(source), Some(newest))
                if calls[source].response().is_some()
                    && calls[source].ended_us < calls[newest].began_us =>
            {
                ("a newer content was stored", vec![source, newest])
            }
            (Some(_), _) => return None,
        };
        let reason = format!("{}: {reason}", file(get));
        Some(Violation { reason, operations: [others, vec![index]].concat() })
    });
    let title = "A stored file is there, byte for byte, until a newer one replaces it";
    let checked = history.succeeded("get").count();
    vec![CheckResult::new("transfer/byte-for-byte", title, checked, violation)]
}
