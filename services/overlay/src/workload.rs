//! The workload of `ensemble test overlay`: clients send work to the leader. Each response must be
//! correct and complete, or list the missing processes.

mod bugs;

use std::collections::BTreeSet;

use fault_test::{CheckResult, Client, Failure, FaultKind, History, NemesisConfig, Workload};
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use crate::TWO_HOSTS;
use crate::checks::{expected, unreported};
use crate::client::{self, Operation, Team};
use crate::config::Config;
use crate::work::{count_text, digest_text};

/// The lengths of payloads, in words. The longest is split among the workers.
const WORDS: [u64; 3] = [1, 100, 10_000];
const OPERATIONS: [(&str, Operation); 3] = [
    ("process", Operation::Process),
    ("word-count", Operation::WordCount),
    ("digest", Operation::Digest),
];
const TEAMS: [(&str, Team); 3] =
    [("both", Team::Unspecified), ("green", Team::Green), ("pink", Team::Pink)];

/// The fault test of the leader queue.
pub static WORKLOAD: Workload = Workload {
    system: "overlay",
    about: "Clients send texts to the leader, to be processed, counted or hashed by one team or by \
            both.",
    client: |client| Box::pin(forward(client)),
    finish: None,
    check: |history| vec![check_missing_reported(history), check_results(history)],
    limits: &[],
    nemesis: NemesisConfig {
        kinds: FaultKind::IN_MEMORY,
        max_faulty: |nodes| nodes / 2,
        is_target: |_| false,
        ..NemesisConfig::of_processes("overlay")
    },
    bugs: bugs::BUGS,
};

async fn forward(mut client: Client) -> Result<(), Failure> {
    let leader = client.addresses("overlay-leader").into_iter().next();
    let leader = leader.ok_or_else(|| Failure::new("the overlay has no leader"))?;
    let (connector, deadline) = (client.connector(), client.deadline());
    let mut connection = None;
    while client.next().await {
        let words = *WORDS.choose(&mut client.random).expect("there are some");
        let (operation_name, operation) =
            *OPERATIONS.choose(&mut client.random).expect("there are some");
        let (team_name, team) = *TEAMS.choose(&mut client.random).expect("there are some");
        let input = json!({ "operation": operation_name, "team": team_name, "words": words });
        let call = client.begin("forward", input);
        let connected = match connection.take() {
            Some(connected) => Ok(connected),
            None => client::Client::connect(&connector, &leader, deadline).await,
        };
        let connected = match connected {
            Ok(connected) => connected,
            Err(error) => {
                call.failed(error);
                continue;
            }
        };
        match connected.forward(payload(words).into(), operation, team, deadline).await {
            Ok(response) => {
                let visits: Vec<_> = response.visits.iter().map(|visit| &visit.process).collect();
                let missing: Vec<_> = response.missing.iter().map(|it| &it.process).collect();
                let detours: Vec<_> = response.detours.iter().map(|it| &it.through).collect();
                call.succeeded(json!({
                    "result": response.result, "complete": response.complete, "visits": visits,
                    "missing": missing, "detours": detours,
                }));
                connection = Some(connected);
            }
            Err(error) => call.unknown(error),
        }
    }
    Ok(())
}

fn payload(words: u64) -> String {
    (0..words)
        .map(|number| format!("{number}{}", if number % 9 == 8 { '\n' } else { ' ' }))
        .collect()
}

/// Checks that every process of the requested teams took part, is named as missing, or is behind a
/// missing one.
fn check_missing_reported(history: &History) -> CheckResult {
    let processes = Config::parse(TWO_HOSTS).expect("it is valid").processes;
    let title = "A response is complete, or lists the missing processes";
    history.check_responses("overlay/missing-reported", title, |input, response| {
        let names = |field: &str| -> BTreeSet<_> {
            response[field].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
        };
        let (visits, missing, detours) = (names("visits"), names("missing"), names("detours"));
        // A part of a short text may be empty, and then no process receives it.
        let Some(root) = response["visits"][0].as_str().filter(|_| input["operation"] == "process")
        else {
            return Ok(());
        };
        let team = input["team"].as_str().unwrap_or_default();
        let expected = expected(&processes, root, team);
        if let Some(process) = unreported(&expected, &visits, &missing) {
            return Err(format!("{process} did not take part, and is not named as missing"));
        }
        let is_expected = |name: &&str| {
            *name == root || detours.contains(*name) || expected.iter().any(|(it, _)| it == name)
        };
        if let Some(unexpected) = visits.iter().find(|name| !is_expected(name)) {
            return Err(format!("{unexpected} took part, but should not have"));
        }
        // The leader only forwards.
        let processed = response["result"].as_str().unwrap_or_default().split(['|', ';']);
        let processed: BTreeSet<_> =
            processed.filter_map(|part| part.strip_suffix("-processed")).collect();
        match visits.iter().find(|name| !processed.contains(*name) && **name != "A") {
            Some(process) => Err(format!("{process} took part, and its result is missing")),
            None => Ok(()),
        }
    })
}

fn check_results(history: &History) -> CheckResult {
    let results = |words| (words, payload(words).into_bytes());
    let results =
        WORDS.map(results).map(|(words, text)| (words, count_text(&text), digest_text(&text)));
    let title = "A complete count or digest is correct";
    history.check_responses("overlay/correct-result", title, |input, response| {
        let result = results.iter().find(|(words, ..)| input["words"] == *words);
        let result = result.filter(|_| response["complete"] == true);
        let expected = match (input["operation"].as_str(), result) {
            (Some("word-count"), Some((_, count, _))) => count,
            (Some("digest"), Some((.., digest))) => digest,
            (_, _) => return Ok(()),
        };
        match response["result"] == **expected {
            true => Ok(()),
            false => Err(format!("{} instead of {expected}", response["result"])),
        }
    })
}
