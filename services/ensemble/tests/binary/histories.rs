//! `ensemble test history` checks files that other programs have written.

use crate::sandbox::Sandbox;

/// Checks events such as `0 invoke write 1`, and returns the exit code and all output.
fn check(events: &[&str]) -> (Option<i32>, String) {
    let line = |event: &&str| match event.split(' ').collect::<Vec<_>>()[..] {
        [process, kind, f, value] => {
            format!(r#"{{"process":{process},"type":"{kind}","f":"{f}","value":{value}}}"#)
        }
        _ => (*event).to_owned(),
    };
    let sandbox = Sandbox::new();
    sandbox.write("h.jsonl", &events.iter().map(line).collect::<Vec<_>>().join("\n"));
    let output = sandbox.run(&["test", "history", "--model", "register", "h.jsonl"]);
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

#[test]
fn outcome_of_a_write_decides_which_reads_are_valid() {
    for (outcome, read, code) in [
        ("ok", "1", 0),
        ("ok", "null", 3),
        ("fail", "1", 3),
        ("fail", "null", 4),
        ("info", "1", 0),
        ("info", "null", 4),
        ("info", "2", 3),
    ] {
        let end = format!("0 {outcome} write 1");
        let response = format!("1 ok read {read}");
        let (actual, text) = check(&["0 invoke write 1", &end, "1 invoke read null", &response]);
        assert_eq!(actual, Some(code), "{outcome}, {read}: {text}");
    }
}

#[test]
fn counterexample_names_its_lines() {
    let (_, text) = check(&[
        "0 invoke write 1",
        "0 ok write 1",
        r#""nemesis" info start-kill null"#,
        "0 invoke cas [1,2]",
        "0 ok cas [1,2]",
        "1 invoke read null",
        "1 ok read 1",
    ]);
    assert!(text.contains("client 1: read → 1\n") && text.contains("value was 2 at"), "{text}");
    assert!(text.contains("invoked on lines: 4, 6\n"), "{text}");
}

#[test]
fn history_without_responses_is_inconclusive() {
    assert_eq!(check(&[]).0, Some(4));
    assert_eq!(check(&["0 invoke write 1"]).0, Some(4));
}

#[test]
fn malformed_history_is_rejected_with_its_line() {
    for (second, expected) in [
        ("{:process 0]", "line 2: invalid EDN"),
        ("1 ok read 1", "line 2: process 1 never invoked the read"),
        ("0 invoke write 2", "line 2: process 0 has not completed its write from line 1"),
        ("0 ok read 1", "line 2: process 0 has not completed its write from line 1"),
        ("0 done write 1", "line 2: unknown variant `done`"),
        ("1 invoke cas 1", "line 2: the value of a cas must be"),
        ("0 ok write 2", "line 1: this write of 1 completes with 2"),
        ("1 invoke write 18446744073709551617", "line 2: a number is too large"),
        ("1 invoke append 1", "line 2: the model cas-register has no operation"),
    ] {
        let (code, text) = check(&["0 invoke write 1", second]);
        assert!(code == Some(1) && text.contains(expected), "{second}: {text}");
    }
}

#[test]
fn transactions_may_be_named_after_their_steps_in_a_file_from_powershell() {
    let sandbox = Sandbox::new();
    let history = "\u{feff}{:type :invoke, :f :write, :value [[:w 1 5]], :process 0}\r
        {:type :fail, :f :write, :value [[:w 1 5]], :process 0}\r
        {:type :invoke, :f :read, :value [[:r 1 nil]], :process 1}\r
        {:type :ok, :f :read, :value [[:r 1 5]], :process 1}\r\n";
    let bytes: Vec<_> = history.encode_utf16().flat_map(u16::to_le_bytes).collect();
    std::fs::write(sandbox.path().join("h.edn"), bytes).expect("written");
    let output = sandbox.run(&["test", "history", "--model", "rw-register", "h.edn"]);
    assert_eq!(output.status.code(), Some(3), "it reads a failed write: {output:?}");
}
