//! Checks that each workload passes a correct node in all 50 runs, and catches each typical mistake
//! in at least 9 runs out of 10. Without `ALL_SEEDS`, each node gets only the first of those runs.
//!
//! The tests use the challenges' flags but send fewer requests, so mistakes are harder to catch.

mod faults;
mod machines;
mod node;
mod raft;
mod replication;
mod simulation;
mod stores;

use std::cell::RefCell;

use fault_test::{TestRun, Verdict};
use serde_json::{Value, json};
use simulator::testing::{runs_all_seeds, seeds};

use self::machines::{
    Machine, add, counter, echo, kafka, lin_kv, list, lists, registers, set, unique_ids,
};
use self::node::Node;
use self::raft::Mistake;
use self::replication::{
    Gossip, gossip, leader_only, local, primary, silent_followers, write_by_write,
};
use self::simulation::simulate;
use self::stores::{
    caching_leader, proxy, stored, stored_with_fresh_reads, stored_with_identity_cas,
};

const ECHO: &str = "-w echo --node-count 1 --time-limit 2";
const UNIQUE_IDS: &str = "-w unique-ids --node-count 3 --time-limit 1 --rate 50 \
    --availability total --nemesis partition";
const BROADCAST: &str = "-w broadcast --node-count 5 --time-limit 4 --rate 10 --nemesis partition";
const G_SET: &str = "-w g-set --node-count 3 --time-limit 4 --rate 10 --nemesis partition";
const G_COUNTER: &str = "-w g-counter --node-count 3 --time-limit 0.5 --rate 100 \
    --nemesis partition";
const PN_COUNTER: &str = "-w pn-counter --node-count 3 --time-limit 3 --rate 20 \
    --nemesis duplication --nemesis-interval 1";
const KAFKA: &str = "-w kafka --node-count 2 --concurrency 2n --time-limit 0.1 --rate 1000";
const READ_COMMITTED: &str = "-w txn-rw-register --node-count 2 --concurrency 2n --time-limit 1 \
    --rate 100 --consistency-models read-committed --availability total --nemesis partition";
const LIST_APPEND: &str = "-w txn-list-append --node-count 2 --concurrency 2n --time-limit 0.1 \
    --rate 300";
const LIN_KV: &str = "-w lin-kv --node-count 3 --concurrency 4n --time-limit 8 --rate 20 \
    --nemesis partition";

fn describe(run: &TestRun) -> String {
    let violations =
        run.results.iter().filter_map(|result| Some((result.id, result.violation.as_ref()?)));
    let violations = violations.map(|(id, violation)| format!("{id}: {}", violation.reason));
    format!("{:?}", violations.chain(run.inconclusive_reasons()).collect::<Vec<_>>())
}

#[track_caller]
fn assert_passes_in(runs: u64, flags: &str, node: fn() -> Node) {
    for seed in seeds(runs) {
        let run = simulate(flags, node, seed).result;
        assert_eq!(run.verdict(), Verdict::Passed, "seed {seed}: {}", describe(&run));
        let seen = seen(&run);
        assert!(seen.is_empty() || seen.starts_with("A service did"), "seed {seed}: {seen}");
    }
}

fn seen(run: &TestRun) -> String {
    run.results.iter().filter_map(|result| result.seen.as_deref()).collect()
}

#[track_caller]
fn assert_passes_but_reports(expected: &str, flags: &str, node: fn() -> Node) {
    let run = simulate(&format!("{flags} --convergence-timeout 0.5"), node, 0).result;
    assert_eq!(run.verdict(), Verdict::Passed, "{}", describe(&run));
    assert!(seen(&run).contains(expected), "{}", seen(&run));
}

#[track_caller]
fn assert_passes(flags: &str, node: fn() -> Node) {
    assert_passes_in(50, flags, node);
}

#[track_caller]
fn assert_fails(check: &str, flags: &str, node: fn() -> Node) {
    // One run may miss the mistake, so it takes at least two for this check to fail.
    let runs = if runs_all_seeds() { 10 } else { 2 };
    let escapes = (0..runs).filter_map(|seed| {
        let run = simulate(flags, node, seed).result;
        let is_caught =
            run.results.iter().any(|result| result.id == check && result.violation.is_some());
        (!is_caught).then(|| format!("seed {seed}: {}", describe(&run)))
    });
    let escapes: Vec<_> = escapes.collect();
    assert!(escapes.len() <= 1, "{check} has missed the mistake:\n{}", escapes.join("\n"));
}

#[track_caller]
fn assert_inconclusive(reason: &str, flags: &str, node: fn() -> Node) {
    let run = simulate(&format!("{flags} --convergence-timeout 0.2"), node, 0).result;
    assert_eq!(run.verdict(), Verdict::Inconclusive, "{}", describe(&run));
    assert!(describe(&run).contains(reason), "{}", describe(&run));
}

fn gossip_without_retry(machine: Machine) -> Node {
    let mut gossip = Gossip::new(machine);
    gossip.retries = false;
    Node::new(gossip)
}

#[test]
fn workloads_end_with_a_request_to_each_node() {
    let workloads: [(_, fn() -> Node); 4] = [
        (ECHO, || local(echo)),
        (UNIQUE_IDS, || local(unique_ids)),
        (KAFKA, || primary(kafka)),
        (LIST_APPEND, || primary(lists)),
    ];
    for (flags, node) in workloads {
        let operations =
            simulate(&format!("{flags} --node-count 2"), node, 0).result.history.operations;
        let last = operations.iter().filter(|call| call.input["final"] == true);
        assert!(
            ["n0", "n1"].iter().all(|node| last.clone().any(|call| call.input["node"] == *node))
        );
    }
}

#[test]
fn node_that_rejects_everything_is_not_said_to_serve_requests() {
    fn reject(_: &mut Value, _: &Value) -> Value {
        json!({ "type": "error", "code": 11 })
    }
    let run = simulate(KAFKA, || local(reject), 0).result;
    let passed = run.results.iter().filter(|result| result.verdict() == Verdict::Passed);
    assert_eq!(passed.map(|result| result.id).collect::<Vec<_>>(), ["test/protocol"]);
    let node =
        || {
            local(|state, request| {
                if request["node"] == "n1" { reject(state, request) } else { echo(state, request) }
            })
        };
    assert_passes_but_reports("succeeded at n1", &format!("{ECHO} --node-count 2"), node);
}

#[test]
fn responses_that_fill_the_history_are_inconclusive() {
    fn huge_ids(state: &mut Value, _: &Value) -> Value {
        json!({ "id": format!("{}{}", add(state, 1), "x".repeat(1 << 19)) })
    }
    let flags = "-w unique-ids --node-count 1 --time-limit 2 --rate 200";
    assert_inconclusive("the responses in the history exceeded", flags, || local(huge_ids));
}

#[test]
fn final_reads_cover_all_keys_even_if_that_outlasts_the_timeout() {
    let options = "--node-count 2 --time-limit 1 --rate 300 --max-writes-per-key 2 \
                   --convergence-timeout 0.02";
    for (workload, machine) in
        [("lin-kv", lin_kv as Machine), ("txn-list-append", lists), ("kafka", kafka)]
    {
        let run = simulate(&format!("-w {workload} {options}"), || primary(machine), 0).result;
        assert_eq!(run.verdict(), Verdict::Passed, "{workload}: {}", describe(&run));
    }
}

#[test]
fn key_without_a_final_read_is_inconclusive() {
    fn withhold(state: &mut Value, request: &Value) -> Value {
        if request["type"] == "read" && request["key"] == 2 {
            return json!({ "type": "error", "code": 11 });
        }
        lin_kv(state, request)
    }
    let flags = "-w lin-kv --node-count 1 --time-limit 1 --rate 100";
    assert_inconclusive("no node answered a final read for", flags, || local(withhold));
}

#[test]
fn echo_passes() {
    assert_passes(ECHO, || local(echo));
}

#[test]
fn echo_of_the_first_request_fails() {
    fn repeat(first: &mut Value, request: &Value) -> Value {
        list(first).push(request["echo"].clone());
        json!({ "echo": first[0] })
    }
    assert_fails("echo/same-value", ECHO, || local(repeat));
}

#[test]
fn unique_ids_with_the_name_of_the_node_pass() {
    assert_passes(UNIQUE_IDS, || local(unique_ids));
}

#[test]
fn unique_ids_from_the_same_counter_on_each_node_fail() {
    let node = || local(|count, _| json!({ "id": add(count, 1) }));
    assert_fails("unique-ids/no-duplicates", UNIQUE_IDS, node);
}

#[test]
fn unique_ids_from_a_primary_are_not_totally_available() {
    assert_fails("test/availability", UNIQUE_IDS, || primary(unique_ids));
}

#[test]
fn broadcast_with_retries_passes() {
    assert_passes(BROADCAST, || gossip(set));
}

#[test]
fn broadcast_without_retries_fails_only_with_faults() {
    let node = || gossip_without_retry(set);
    assert_passes_in(3, &BROADCAST.replace("--nemesis partition", "--latency 100"), node);
    assert_fails("broadcast/no-loss", &format!("{BROADCAST} --convergence-timeout 0.5"), node);
}

#[test]
fn g_set_with_retries_passes() {
    assert_passes(G_SET, || gossip(set));
}

#[test]
fn g_set_without_retries_fails() {
    let flags = format!("{G_SET} --convergence-timeout 0.5");
    assert_fails("g-set/no-loss", &flags, || gossip_without_retry(set));
}

#[test]
fn g_counter_with_compare_and_set_passes() {
    assert_passes(G_COUNTER, || stored_with_fresh_reads(counter));
}

#[test]
fn g_counter_with_stale_reads_fails() {
    let flags = format!("{G_COUNTER} --node-count 7 --convergence-timeout 2");
    assert_fails("g-counter/sum", &flags, || stored(counter, "seq-kv", "cas"));
}

#[test]
fn g_counter_with_identity_cas_is_reported_and_cannot_retry_its_final_reads() {
    let flags = format!("{G_COUNTER} --node-count 7 --convergence-timeout 2");
    let run = |seed| simulate(&flags, || stored_with_identity_cas(counter), seed).result;
    let runs: Vec<_> = (0..5).map(run).collect();
    assert!(runs.iter().all(|run| seen(run).contains("a cas from a value to itself")));
    assert!(runs.iter().any(|run| run.verdict() == Verdict::Failed));
}

#[test]
fn g_counter_without_compare_and_set_fails() {
    let flags = format!("{G_COUNTER} --time-limit 2 --convergence-timeout 0.5");
    assert_fails("g-counter/sum", &flags, || stored(counter, "seq-kv", "write"));
}

#[test]
fn g_counter_on_lww_kv_fails() {
    let flags = format!("{G_COUNTER} --time-limit 2 --convergence-timeout 0.5");
    assert_fails("g-counter/sum", &flags, || stored(counter, "lww-kv", "cas"));
}

#[test]
fn pn_counter_that_ignores_duplicates_passes() {
    assert_passes(&format!("{PN_COUNTER} --rate 10"), || gossip(counter));
}

#[test]
fn pn_counter_that_counts_duplicates_fails() {
    let node = || {
        let mut gossip = Gossip::new(counter);
        gossip.deduplicates = false;
        Node::new(gossip)
    };
    let flags = format!("{PN_COUNTER} --time-limit 6 --convergence-timeout 0.5");
    assert_passes_in(3, &flags.replace("--nemesis duplication", ""), node);
    assert_fails("pn-counter/convergence", &flags, node);
}

#[test]
fn kafka_with_a_primary_passes() {
    assert_passes(KAFKA, || primary(kafka));
}

#[test]
fn kafka_with_compare_and_set_passes() {
    assert_passes_in(5, KAFKA, || stored(kafka, "lin-kv", "cas"));
}

#[test]
fn kafka_that_uses_an_offset_twice_fails() {
    let flags = format!("{KAFKA} --time-limit 0.3 --convergence-timeout 0.1");
    assert_fails("kafka/unique-offsets", &flags, || stored(kafka, "lin-kv", "write"));
}

#[test]
fn kafka_that_skips_a_message_fails() {
    fn skip(state: &mut Value, request: &Value) -> Value {
        let mut response = kafka(state, request);
        let logs = response.get_mut("msgs").and_then(Value::as_object_mut).into_iter().flatten();
        for log in logs.map(|(_, log)| list(log)).filter(|log| 2 < log.len()) {
            log.remove(1);
        }
        response
    }
    assert_fails("kafka/no-skips", &format!("{KAFKA} --convergence-timeout 0.1"), || primary(skip));
}

#[test]
fn kafka_that_forgets_commits_is_inconclusive() {
    fn forget(state: &mut Value, request: &Value) -> Value {
        state["committed"] = Value::Null;
        kafka(state, request)
    }
    assert_inconclusive("no committed offset", KAFKA, || primary(forget));
}

#[test]
fn kafka_that_forgets_some_commits_is_reported() {
    fn forget(state: &mut Value, request: &Value) -> Value {
        if request["type"] == "commit_offsets" {
            state["committed"] = Value::Null;
        }
        kafka(state, request)
    }
    let flags = format!("{KAFKA} --time-limit 0.3");
    assert_passes_but_reports("Acknowledged commits were missing", &flags, || primary(forget));
}

#[test]
fn kafka_may_keep_the_latest_commit_instead_of_the_highest() {
    fn overwrite(state: &mut Value, request: &Value) -> Value {
        if request["type"] != "commit_offsets" {
            return kafka(state, request);
        }
        for (key, offset) in request["offsets"].as_object().expect("offsets") {
            state["committed"][key] = offset.clone();
        }
        json!({})
    }
    assert_passes_in(10, KAFKA, || primary(overwrite));
}

#[test]
fn kafka_that_withholds_a_log_is_inconclusive_and_fails_if_it_denies_it() {
    fn withhold(state: &mut Value, request: &Value) -> Value {
        let mut response = kafka(state, request);
        response["msgs"]["0"] = Value::Null;
        response
    }
    fn deny(state: &mut Value, request: &Value) -> Value {
        let is_denied = request["type"] == "poll" && request["offsets"]["0"].is_u64();
        if is_denied { json!({ "type": "error", "code": 20 }) } else { kafka(state, request) }
    }
    assert_inconclusive("n0 never returned the messages", KAFKA, || primary(withhold));
    let flags = format!("{KAFKA} --convergence-timeout 0.05");
    assert_fails("kafka/convergence", &flags, || primary(deny));
}

#[test]
fn registers_that_are_never_replicated_are_inconclusive() {
    assert_inconclusive("written through another node", READ_COMMITTED, || local(registers));
}

#[test]
fn registers_that_diverge_or_lose_writes_are_reported() {
    fn forget(state: &mut Value, request: &Value) -> Value {
        state["0"] = Value::Null;
        registers(state, request)
    }
    let flags = format!("{READ_COMMITTED} --max-writes-per-key 3");
    assert_passes_but_reports("final reads differ on", &flags, || gossip_without_retry(registers));
    assert_passes_but_reports("were lost on 1 of", &flags, || gossip(forget));
}

#[test]
fn lists_that_are_lost_or_denied_when_they_are_full_fail() {
    fn lose(state: &mut Value, request: &Value) -> Value {
        let response = lists(state, request);
        if state.get("9").is_some() {
            state["0"] = Value::Null;
        }
        response
    }
    fn deny(state: &mut Value, request: &Value) -> Value {
        let is_denied = state.get("9").is_some() && request["txn"][0][0] == "r";
        if is_denied { json!({ "type": "error", "code": 20 }) } else { lists(state, request) }
    }
    let flags = format!("{LIST_APPEND} --max-writes-per-key 2 --convergence-timeout 0.1");
    assert_fails("txn/strict-serializable", &flags, || primary(lose));
    assert_fails("txn/errors", &flags, || primary(deny));
}

#[test]
fn registers_with_atomic_updates_are_read_committed() {
    assert_passes(READ_COMMITTED, || gossip(registers));
}

#[test]
fn registers_with_atomic_updates_never_pass_as_serializable() {
    let flags = READ_COMMITTED.replace("read-committed", "serializable");
    let verdict = |seed| simulate(&flags, || gossip(registers), seed).result.verdict();
    let verdicts: Vec<_> = (0..10).map(verdict).collect();
    // Registers do not always reveal the cycle, and the result is then inconclusive.
    assert!(verdicts.contains(&Verdict::Failed) && !verdicts.contains(&Verdict::Passed));
}

#[test]
fn aborted_transaction_without_a_rollback_fails() {
    fn abort_without_rollback(state: &mut Value, request: &Value) -> Value {
        let response = registers(state, request);
        let aborts = add(&mut state["count"], 1) % 5 == 0;
        if aborts { json!({ "type": "error", "code": 30 }) } else { response }
    }
    let node = || gossip(abort_without_rollback);
    let flags = READ_COMMITTED.replace("--availability total", "");
    let weaker = flags.replace("read-committed", "read-uncommitted");
    assert_fails("txn/errors", &format!("{weaker} --max-writes-per-key 2"), node);
    assert_fails("txn/no-aborted-reads", &flags, node);
}

#[test]
fn dirty_read_of_an_intermediate_write_fails() {
    /// The first write of a transaction to a key overwrites the later ones.
    fn keep_first_write(state: &mut Value, request: &Value) -> Value {
        let response = registers(state, request);
        let mut reversed = request.clone();
        list(&mut reversed["txn"]).reverse();
        registers(state, &reversed);
        response
    }
    let flags = format!("{READ_COMMITTED} --time-limit 2");
    assert_fails("txn/no-intermediate-reads", &flags, || gossip(keep_first_write));
}

#[test]
fn replicating_each_write_separately_fails_without_any_latency() {
    let flags = READ_COMMITTED.replace("--nemesis partition", "--convergence-timeout 0.2");
    let flags = format!("{flags} --time-limit 3 --rate 1000");
    assert_fails("txn/no-intermediate-reads", &flags, || write_by_write(registers));
}

#[test]
fn lists_with_compare_and_set_are_strictly_serializable() {
    assert_passes(LIST_APPEND, || stored(lists, "lin-kv", "cas"));
}

#[test]
fn lists_that_lose_updates_fail() {
    let flags = format!("{LIST_APPEND} --time-limit 0.6");
    assert_fails("txn/serializable", &flags, || stored(lists, "lin-kv", "write"));
}

#[test]
fn lin_kv_on_the_linearizable_service_passes_with_a_remark() {
    assert_passes(LIN_KV, || proxy("lin-kv"));
    assert_passes_but_reports("to lin-kv), which no fault affects", LIN_KV, || proxy("lin-kv"));
}

#[test]
fn lin_kv_that_is_shared_outside_the_network_passes_with_a_remark() {
    fn shared(_: &mut Value, request: &Value) -> Value {
        thread_local!(static STATE: RefCell<Value> = RefCell::default());
        STATE.with_borrow_mut(|state| lin_kv(state, request))
    }
    assert_passes_but_reports("outside the tested network", LIN_KV, || local(shared));
}

#[test]
fn lin_kv_that_never_compares_fails_although_its_errors_count_as_served() {
    fn mismatch(state: &mut Value, request: &Value) -> Value {
        let error = json!({ "type": "error", "code": 22 });
        if request["type"] == "cas" { error } else { lin_kv(state, request) }
    }
    assert_fails("lin-kv/linearizable", LIN_KV, || primary(mismatch));
    assert_passes("-w lin-kv --time-limit 10 --availability total", || primary(lin_kv));
}

#[test]
fn lin_kv_on_a_weaker_service_fails() {
    assert_fails("lin-kv/linearizable", LIN_KV, || proxy("seq-kv"));
    assert_fails("lin-kv/linearizable", LIN_KV, || proxy("lww-kv"));
}

#[test]
fn reads_from_a_stale_leader_fail_only_with_faults() {
    assert_passes_in(3, &LIN_KV.replace("--nemesis partition", ""), caching_leader);
    assert_fails("lin-kv/linearizable", &format!("{LIN_KV} --time-limit 16"), caching_leader);
}

/// The chapter's command as in real time, with fewer requests, and fewer and shorter faults.
fn simulate_raft(mistake: Option<Mistake>, forwards: bool, seed: u64) -> TestRun {
    let flags = raft::FLAGS.replace("--nemesis all", "--nemesis partition,kill");
    let flags = format!("{flags} --time-limit 35 --nemesis-interval 6 --rate 15");
    simulate(&flags, || raft::raft(mistake, forwards), seed).result
}

#[test]
fn raft_passes_whether_its_followers_forward_or_reject_requests() {
    for (forwards, seed) in [(true, 0), (true, 1), (false, 2), (false, 3)] {
        let run = simulate_raft(None, forwards, seed);
        assert_eq!(run.verdict(), Verdict::Passed, "seed {seed}: {}", describe(&run));
    }
}

/// These need the varied faults of a simulation.
const RARE_MISTAKES: [Mistake; 2] = [Mistake::NoConsistencyCheck, Mistake::TruncatesAlways];

/// `scripts/bench maelstrom` measures how often each one is caught.
#[test]
fn typical_mistakes_in_raft_fail_within_a_few_runs() {
    for (mistake, what) in raft::MISTAKES {
        let is_caught =
            |seed| simulate_raft(Some(mistake), true, seed).verdict() == Verdict::Failed;
        let is_rarely_caught = RARE_MISTAKES.contains(&mistake);
        assert!(is_rarely_caught || (0..5).any(is_caught), "a node that {what} passes");
    }
}

#[test]
fn all_faults_catch_each_mistake_in_raft_within_30_seeds_and_pass_a_correct_raft() {
    let flags = format!("--simulate {}", raft::FLAGS);
    for (mistake, what) in raft::MISTAKES {
        let run = |seed| simulate(&flags, || raft::raft(Some(mistake), true), seed).result;
        if runs_all_seeds() || RARE_MISTAKES.contains(&mistake) {
            let is_caught = (0..30).any(|seed| run(seed).verdict() == Verdict::Failed);
            assert!(is_caught, "a node that {what} passes");
        }
    }
    assert_passes_in(10, &flags, || raft::raft(None, true));
}

/// The default rate is low, so these runs are the most exposed to bad luck.
#[test]
fn correct_nodes_of_different_styles_pass_with_the_default_options() {
    let read_committed = "txn-rw-register --consistency-models read-committed";
    let styles: [(_, fn() -> Node); 13] = [
        ("echo", || leader_only(echo)),
        ("unique-ids", || primary(unique_ids)),
        ("broadcast", || stored(set, "lin-kv", "cas")),
        ("g-set", || primary(set)),
        ("g-counter", || gossip(counter)),
        ("pn-counter", || stored_with_fresh_reads(counter)),
        ("kafka", || leader_only(kafka)),
        (read_committed, || primary(registers)),
        ("txn-list-append", || leader_only(lists)),
        ("lin-kv", || leader_only(lin_kv)),
        ("lin-kv", || silent_followers(lin_kv)),
        ("lin-kv", || primary(lin_kv)),
        ("lin-kv", || raft::raft(None, false)),
    ];
    for (workload, node) in styles {
        for seed in seeds(40) {
            let flags = format!("--simulate -w {workload} --nemesis partition");
            let run = simulate(&flags, node, seed).result;
            assert_eq!(run.verdict(), Verdict::Passed, "{flags} {seed}: {}", describe(&run));
        }
    }
}

#[test]
fn short_simulation_of_a_leader_goes_on_until_all_requests_and_faults_have_happened() {
    for seed in 0..20 {
        let flags = "--simulate -w lin-kv --time-limit 5 --nemesis network,pause";
        let run = simulate(flags, || leader_only(lin_kv), seed).result;
        assert_eq!(run.verdict(), Verdict::Passed, "seed {seed}: {}", describe(&run));
    }
}

#[test]
fn rejected_requests_leave_a_key_in_use() {
    let history = simulate("--simulate -w lin-kv", || leader_only(lin_kv), 0).result.history;
    let on_first_key = history.operations.iter().filter(|call| call.input["key"] == 0);
    assert!(16 <= on_first_key.filter(|call| call.input["node"] == "n0").count());
}

#[test]
fn pass_names_the_faults_that_were_not_tried() {
    let not_checked = |flags: &str| {
        let flags = format!("-w echo --time-limit 5 {flags}");
        simulate(&flags, || local(echo), 0).result.not_checked.join("\n")
    };
    let expected = "reordering, duplication, random loss, pauses. Try them with --nemesis all";
    assert_eq!(not_checked("--simulate --nemesis partition,kill"), expected);
    assert_eq!(not_checked("--simulate --nemesis all"), "");
    assert!(not_checked("").contains("One run proves little"));
}

#[test]
fn correct_nodes_of_all_other_workloads_pass_simulations() {
    let workloads: [(_, fn() -> Node); 9] = [
        (ECHO, || local(echo)),
        (UNIQUE_IDS, || local(unique_ids)),
        (BROADCAST, || gossip(set)),
        (G_SET, || gossip(set)),
        (G_COUNTER, || stored_with_fresh_reads(counter)),
        (PN_COUNTER, || gossip(counter)),
        (KAFKA, || primary(kafka)),
        (READ_COMMITTED, || gossip(registers)),
        (LIST_APPEND, || primary(lists)),
    ];
    for (flags, node) in workloads {
        assert_passes_in(5, &format!("{flags} --simulate"), node);
    }
}
