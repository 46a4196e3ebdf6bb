//! Checks small history files in each format and for each model.

use super::ModelName::*;
use super::*;
use crate::check_result::Verdict::{self, Failed, Inconclusive, Passed};

/// Returns the EDN of operations such as `ok cas [1 2]` or `ok read nil > 2`, one after the other.
fn edn(operations: &str) -> String {
    let events = operations.split(", ").enumerate().map(|(process, operation)| {
        let (kind, operation) = operation.split_once(' ').unwrap();
        let (f, values) = operation.split_once(' ').unwrap();
        let (input, output) = values.split_once(" > ").unwrap_or((values, values));
        let event =
            |kind, data| format!("{{:process {process} :type :{kind} :f :{f} :value {data}}}\n");
        event("invoke", input) + &event(kind, output)
    });
    events.collect()
}

fn verdict(text: &str, options: &CheckOptions) -> Verdict {
    let (_, results) = check_file(text, options).unwrap();
    let has = |verdict: &Verdict| results.iter().any(|result| result.verdict() == *verdict);
    [Failed, Inconclusive].into_iter().find(has).unwrap_or(Passed)
}

fn error(text: &str, model: ModelName) -> String {
    format!("{:#}", check_file(text, &CheckOptions::new(model)).unwrap_err())
}

#[test]
fn all_formats_give_the_same_operations() {
    let json = r#"{"process":0,"type":"invoke","f":"cas","value":[1,"a"]}"#;
    let edn = "{:process 0, :type :invoke,\n :f :cas, :value [1 :a], :node \"n1\"}";
    for (text, line) in [
        (format!("\n{json}\n"), 2),
        (format!("[\n{json},\n{{\"process\":\"nemesis\"}}]"), 2),
        (format!("# A comment.\n#{json}\n#note\n{json}\n#"), 4),
        (format!("#Op {edn}"), 1),
        (format!("#Op,\t{edn}"), 1),
        (format!("; A comment.\n({edn} ; Another one.\n)"), 2),
        (format!("[{{:process :nemesis\n:value {{[1] #{{2.5}}}}}}\n#jepsen.history.Op{edn}]"), 3),
        (":nemesis :info :start a b\nINFO  jepsen.util - 0\t:invoke\t:cas\t[1 :a]".to_owned(), 2),
    ] {
        let file = read(&text, &CheckOptions::new(CasRegister)).unwrap();
        let [operation] = &file.history.operations[..] else { panic!("{text}") };
        assert_eq!(operation.input.to_string(), r#"[1,"a"]"#);
        assert_eq!(file.sources[0].line, line, "{text}");
    }
}

#[test]
fn each_model_accepts_one_result_and_rejects_another() {
    for (model, operations, valid, invalid) in [
        (CasRegister, "ok write [0 1], ok write [1 2], ok read [0 nil] > [0 ?]", "1", "2"),
        (CasRegister, "ok write 1 :key 0, ok write 2 :key 1, ok read ? :key 0", "1", "2"),
        (CasRegister, "ok write 1, fail cas [1 2], ok read nil > ?", "1", "2"),
        (Mutex, "ok acquire nil, ? release nil, ok acquire nil", "info", "fail"),
        (Kv, r#"ok put "a", ok append "b", ok get nil > "?""#, "ab", "ba"),
        (ListAppend, "ok txn [[:append :x 0]], ok txn [[:r :x nil]] > [[:r :x ?]]", "[0]", "[]"),
        (Set, "ok add 1, info add 2, ok read nil > #{1 2}, ok read nil > #{?}", "1", "2"),
        (SetFull, "ok add 1, info add 2, ok read nil > #{1 2}, ok read nil > #{?}", "1 2", "1"),
        (SetFull, "ok add [:a 1], fail add [:b 1], ok read [:a nil] > [:a ?]", "[1]", "[1 1]"),
        (Set, "ok read nil > [?], ok add 1, ok read nil > [1]", "", "1"),
        (Counter, "ok add 5, info add -2, fail add 9, ok read nil > ?", "3", "6"),
        (Counter, "ok add 5, info add 2, ok read nil > ?", "7", "4"),
        (PnCounter, "ok add 5, ok read nil > 0, ok read ? :final? true", "5", "0"),
        (UniqueIds, "ok generate nil > 1, ok generate nil > ?", "2", "1"),
        (Echo, r#"ok echo {:node "n0" :echo 1} > ?"#, "1", "2"),
    ] {
        let check = |value| {
            let text = edn(&operations.replacen('?', value, 1));
            verdict(&text, &CheckOptions::new(model))
        };
        assert_eq!([check(valid), check(invalid)], [Passed, Failed], "{operations}");
    }
}

#[test]
fn history_without_the_deciding_read_is_inconclusive() {
    for (model, operations) in [
        (Set, "ok add 1, ok read nil > [1], ok add 2"),
        (Set, "ok add [0 1], ok add [1 1], ok read [0 nil] > [0 [1]]"),
        (PnCounter, "ok add 1, ok read nil > 1"),
    ] {
        assert_eq!(verdict(&edn(operations), &CheckOptions::new(model)), Inconclusive);
    }
}

#[test]
fn violation_on_one_key_does_not_leave_the_other_keys_unchecked() {
    let text = edn("ok add [0 1], ok read [0 nil] > [0 []], ok read [1 nil] > [1 [7]]");
    let (_, results) = check_file(&text, &CheckOptions::new(Set)).unwrap();
    assert!(results.iter().all(|result| result.verdict() == Failed), "{results:?}");
}

#[test]
fn unclear_operation_is_an_error_with_its_line() {
    for (model, operations, expected) in [
        (CasRegister, "ok write 1, ok write 2 :table 1", "line 3: the field \"table\" is unknown"),
        (CasRegister, "ok write 1 :key 0, ok read 1", "line 3: only some operations have a key"),
        (CasRegister, "ok write 1 :key 0 > 1 :key 1", "line 2: the key is 1, but"),
        (CasRegister, "ok write [0 1], ok read nil > [0 1]", "line 1: the value [0,1] may begin"),
        (CasRegister, "ok write 1, ok read [0 nil] > [0 1]", "line 1: the value 1 must be a pair"),
        (CasRegister, "ok read [0 nil] > [1 1]", "line 1: the result [1,1] must be"),
        (CasRegister, "ok read :x > 1", "line 1: this read is invoked with the value"),
        (CasRegister, "ok write 1 :index 1 > 1 :index 0", "line 2: the index is lower"),
        (CasRegister, "ok write 1, ok write [1", "line 3: invalid EDN"),
        (Mutex, "ok acquire :a", "line 1: a mutex has no values"),
        (RwRegister, "ok txn [[:append 1 1]]", "line 1: the step [\"append\",1,1] does not fit"),
        (RwRegister, "ok txn [[:w 1 1]], ok txn [[:w 1 1]]", "line 3: the value 1 is written a"),
        (Set, "ok add :a", "line 1: this add has \"a\", but needs a nonnegative whole number"),
        (Set, r#"ok read {:node "n0"} > "5-3""#, "line 1: this read returns \"5-3\""),
        (Counter, r#"ok add {:node "n0" :element 1}"#, "line 1: the model counter does not allow"),
        (Bank, "ok read nil", "Ensemble cannot check for wrong totals"),
    ] {
        let error = error(&edn(operations), model);
        assert!(error.starts_with(expected), "{operations}: {error}");
    }
    let truncated = format!("[{}", edn("ok write 1"));
    assert!(error(&truncated, CasRegister).starts_with("line 3: the list of events is unclosed"));
}

#[test]
fn options_settle_what_the_file_leaves_open() {
    let mut options = CheckOptions::new(CasRegister);
    options.independent = Some(false);
    options.initial_value = Some(0.into());
    options.ignore_fields = vec!["table".to_owned()];
    let text = edn("ok read nil > 0, ok write [0 1] :table 1, ok read nil > [0 1]");
    assert_eq!(verdict(&text, &options), Passed);
}

#[test]
fn time_that_goes_backwards_is_an_error_only_if_it_changes_the_result() {
    let text = |read| edn(&format!("ok write 1 :time 5 > 1 :time 6, ok read {read}"));
    assert_eq!(verdict(&text("1 :time 4 > 1 :time 7"), &CheckOptions::new(CasRegister)), Passed);
    let error = error(&text("1 :time 1 > 1 :time 2"), CasRegister);
    assert!(error.starts_with("line 3: the time goes backward"), "{error}");
}

#[test]
fn times_values_and_final_reads_are_not_ignored() {
    let invoke = r#"{"process":0,"type":"invoke","f":"read","time":"10:00"}"#;
    assert!(error(invoke, CasRegister).starts_with("line 1: \"time\" must be a number"));
    let read = edn("ok read nil").replace(" :value nil", "");
    assert!(error(&read, CasRegister).starts_with("line 2: this read has no \"value\""));
    let reads = edn("ok read nil > [], ok read nil > [1]").replace(":read", ":read :final? true");
    assert_eq!(verdict(&(edn("ok add 1") + &reads), &CheckOptions::new(Set)), Failed);
}

#[test]
fn read_of_a_rejected_write_names_that_write() {
    let text = edn("ok write 1, fail write 2, ok read nil > 2");
    let (_, results) = check_file(&text, &CheckOptions::new(CasRegister)).unwrap();
    let violation = results[0].violation.as_ref().unwrap();
    assert!(violation.reason.contains("was rejected by the node of process 1"), "{violation:?}");
    assert_eq!(violation.operations, [0, 1, 2]);
}
