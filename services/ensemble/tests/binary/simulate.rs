//! `ensemble simulate`, and the experiments in the READMEs.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;

use simulator::Simulation;
use testing::process::Process;

use crate::sandbox::Sandbox;

/// A README names a lesson as `ensemble simulate SYSTEM --lesson NAME`. A `text` block before the
/// next heading is an excerpt of the lesson's file, which the model's tests compare with its run.
/// The README's own scripts must be valid too.
#[test]
fn experiments_in_the_readmes_are_lessons() {
    let sandbox = Sandbox::new();
    let services = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    for Simulation { system, directory, lessons, .. } in catalog::simulations() {
        let path = services.join(directory).join("README.md");
        let readme = fs::read_to_string(path).expect("a README");
        for example in readme.split(&format!("ensemble simulate {system} --print --run '")).skip(1)
        {
            let (script, _) = example.split_once('\'').expect("a closing quote");
            let output = sandbox.run(&["simulate", system, "--print", "--run", script]);
            assert!(matches!(output.status.code(), Some(0 | 3)), "{script}: {output:?}");
        }
        let command = format!("ensemble simulate {system} --lesson ");
        let experiments: Vec<_> = readme.split(&command).skip(1).collect();
        assert!(3 <= experiments.len(), "{system} has fewer than three experiments");
        for experiment in experiments {
            let lesson = experiment.split(['`', ' ', '\n']).next().expect("a name");
            let found = lessons.iter().find(|(name, _)| *name == lesson);
            let (_, text) = found.unwrap_or_else(|| panic!("{system} has no lesson {lesson}"));
            let section = experiment.split("\n#").next().expect("a section");
            let excerpt = section.lines().skip_while(|line| *line != "```text").skip(1);
            for line in excerpt.take_while(|line| *line != "```") {
                assert!(text.contains(line.trim()), "{system} {lesson} does not print: {line}");
            }
        }
    }
}

#[test]
fn printed_lesson_is_its_file_and_the_exit_code_reports_a_violation() {
    let raft =
        catalog::simulations().find(|simulation| simulation.system == "raft").expect("built");
    for (lesson, code) in [("replicated-log", 0), ("forgotten-vote", 3)] {
        let output = Sandbox::new().run(&["simulate", "raft", "--lesson", lesson, "--print"]);
        let (_, file) = raft.lessons.iter().find(|(name, _)| *name == lesson).expect("a lesson");
        assert_eq!(String::from_utf8_lossy(&output.stdout), *file);
        assert_eq!(output.status.code(), Some(code), "{lesson}");
    }
}

#[test]
fn seeds_of_the_random_tests_can_be_chosen() {
    let text = Sandbox::new().succeed(&["simulate", "raft", "--seeds", "7..8", "--test", "mild"]);
    assert_eq!(text.trim(), "raft mild: seeds 7..8 passed");
}

#[test]
fn invalid_choice_names_the_remedy() {
    let sandbox = Sandbox::new();
    let fail = |arguments: &[&str], code| sandbox.fail(&[&["simulate"], arguments].concat(), code);
    assert!(fail(&["text"], 2).contains("possible values"));
    assert!(fail(&["raft", "--lesson", "none"], 1).contains("one of replicated-log"));
    assert!(fail(&["raft", "--run", "setup nodes=99"], 1).contains("must be between 1 and 9"));
    assert!(fail(&["raft", "--seeds", "9..7"], 2).contains("such as 0..1000"));
    assert!(fail(&["raft", "--seeds", "0..1", "--test", "x"], 1).contains("unknown test 'x'"));
    assert!(fail(&["raft", "--from", "/dev/zero"], 1).contains("limit of 1 MiB"));
}

#[test]
fn server_records_runs_and_rejects_other_sites() {
    let sandbox = Sandbox::new();
    let mut command =
        sandbox.command(&["simulate", "raft", "--port", "0", "--run", "setup; run 1s"]);
    let mut server = Process::spawn(command.stdout(Stdio::piped()));
    let mut link = String::new();
    BufReader::new(server.child.stdout.take().expect("piped"))
        .read_line(&mut link)
        .expect("a line");
    assert!(link.ends_with("/simulate/raft#run=setup;run+1s\n"), "{link}");
    let address = link.split('/').nth(2).expect("an address");
    let call = |request: &str, headers: &str, body: &str| {
        let mut stream = TcpStream::connect(address).expect("it listens");
        let length = body.len();
        let fixed = "connection: close\r\ncontent-type: application/json";
        write!(
            stream,
            "{request} HTTP/1.1\r\n{headers}\r\n{fixed}\r\ncontent-length: {length}\r\n\r\n{body}"
        )
        .expect("sent");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        response
    };
    let local = "host: localhost";
    let foreign = "host: localhost\r\nsec-fetch-site: cross-site";
    let record = |headers, script: &str| {
        call(
            "POST /simulations/raft",
            headers,
            &format!(r#"{{"script":"{script}","from":0,"to":99}}"#),
        )
    };
    assert!(record(local, "setup;kill n9").starts_with("HTTP/1.1 422"));
    assert!(record(local, "setup").contains("becomes leader of term"));
    assert!(record(foreign, "setup").starts_with("HTTP/1.1 403"));
    assert!(record("host: attacker.example", "setup").starts_with("HTTP/1.1 403"));
    assert!(call("GET /simulate/raft", foreign, "").starts_with("HTTP/1.1 200"));
    assert!(call("GET /", local, "").contains("location: simulate/"));
}
