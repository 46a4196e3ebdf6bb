//! Views arrive one by one, so the page often combines views of different ages. Its diagrams must
//! not turn that into a violation, and must still show a real one. Saved histories provide the
//! views, because real processes produce these combinations only by chance.

use std::fs;

use serde_json::{Value, json};

use crate::cluster::Topology;
use crate::page::Page;

/// Plays the history, and returns the most tokens that were visible in one screen frame.
const MOST_TOKENS: &str = "
    const isVisible = (token) => getComputedStyle(token).visibility === 'visible';
    let most = 0;
    const count = () => {
      const tokens = document.querySelectorAll('#drawing :is(rect.token, .flight-token)');
      most = Math.max(most, [...tokens].filter(isVisible).length);
      if (document.getElementById('scrubber').value === '1000') arguments[0](most);
      else requestAnimationFrame(count);
    };
    document.getElementById('play').click();
    count();";

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    cluster.open_console(page, &[]);
    page.expect_text("#connection", "Live");
    token_ring(page);
    raft_logs(page);
    leaders(page, "raft", "raft-node", |term| json!({ "role": "leader", "term": term }));
    leaders(
        page,
        "pipeline",
        "pipeline-master",
        |epoch| json!({ "role": "active", "epoch": epoch }),
    );
}

fn token_ring(page: &Page) {
    let ring = json!([{ "name": "1" }, { "name": "2" }, { "name": "3" }]);
    // Each node has a fencing token if it claims the token, and 0 otherwise.
    let most_tokens = |name: &str, is_textbook: bool, moments: &[[u64; 3]]| {
        let member = |(number, fencing_token): (u32, &u64)| {
            let view = json!({ "name": number.to_string(), "ring": ring, "is_ready": true,
                "is_textbook": is_textbook, "has_token": *fencing_token > 0,
                "fencing_token": fencing_token });
            node("tokenring", "tokenring-node", number, &view)
        };
        let members = |claims: &[u64; 3]| (1..).zip(claims).map(member).collect();
        open_history(page, "tokenring", name, &moments.iter().map(members).collect::<Vec<_>>());
        page.expect("#drawing rect.token");
        page.run_async(MOST_TOKENS, &[])
    };
    let late_sender = [[7, 0, 0], [7, 8, 0], [0, 8, 0], [0, 0, 9]];
    assert_eq!(most_tokens("robust", false, &late_sender), 1, "node 1 reports late");
    assert_eq!(most_tokens("textbook", true, &late_sender), 1, "node 1 reports late");
    let started_twice = [[7, 0, 0], [7, 0, 8]];
    assert_eq!(most_tokens("twice", true, &started_twice), 2, "one hop cannot reach node 3");
}

fn raft_logs(page: &Page) {
    let member = |number: u32, role: &str, last: usize| {
        let tail = vec![json!({ "term": 2, "command": "x=1" }); last];
        let view = json!({ "role": role, "term": 2, "last": last, "commit": last, "tail": tail });
        node("raft", "raft-node", number, &view)
    };
    open_history(page, "raft", "logs", &[vec![member(1, "leader", 1), member(2, "follower", 3)]]);
    let facts = page.expect_text("#raft-facts", "Committed");
    assert!(facts.contains("3 of 3"), "the leader has all that its follower has: {facts}");
}

fn leaders(page: &Page, system: &str, role: &str, leader_in: fn(u64) -> Value) {
    let crowned = |name: &str, terms: [u64; 2]| {
        let leader = |(number, term)| node(system, role, number, &leader_in(term));
        open_history(page, system, name, &[(1..).zip(terms).map(leader).collect()]);
        page.expect(&format!("#drawing [data-node='{system}/2'][data-leads]"));
        [page.count("#drawing [data-leads]:not(.leaving)"), page.count(".chip[data-leads]")]
    };
    assert_eq!(crowned("successive", [3, 4]), [1, 1], "{system}: the first has been replaced");
    assert_eq!(crowned("simultaneous", [4, 4]), [2, 2], "{system}: this is a real violation");
}

fn node(system: &str, role: &str, number: u32, view: &Value) -> Value {
    json!({ "key": format!("{system}/{number}"), "role": role, "health": "serving", "view": view })
}

/// Opens a system's page at the start of a history, whose moments are 400 ms apart.
fn open_history(page: &Page, system: &str, name: &str, moments: &[Vec<Value>]) {
    let frame = |(index, nodes): (u64, &Vec<Value>)| json!({ "at": index * 400, "nodes": nodes });
    let frames: Vec<_> = (1..).zip(moments.iter().chain(moments.last())).map(frame).collect();
    let history = json!({ "kind": "ensemble-console-history", "version": 3,
        "snapshot": frames[0], "frames": frames[1..] });
    let name = format!("{system}-{name}.json");
    let path = page.downloads().join(&name);
    fs::write(&path, history.to_string()).expect("written");
    page.upload("#open-file", &path);
    page.expect_text("#connection", &name);
    page.visit(system);
}
