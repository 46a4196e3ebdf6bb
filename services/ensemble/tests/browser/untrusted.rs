//! Untrusted strings are shown as text in every view, and never become elements or scripts.

use std::fs;

use serde_json::{Value, json};

use crate::cluster::Topology;
use crate::page::{Page, keys};

/// Markup with a script, a character that reverses the text direction, and an entity.
pub(crate) const TEXT: &str = "<img src=x onerror=ran=1>\u{202e}&amp;'\"";

/// The text, quoted for a command line.
pub(crate) fn quoted() -> String {
    format!("'{}'", TEXT.replace('\'', "'\\''"))
}

/// Fails if the text created an element or ran a script.
pub(crate) fn assert_not_executed(page: &Page) {
    let injected = page.run(
        "return [...document.querySelectorAll('main *, #panel *, dialog *')]
           .filter((each) => ['IMG', 'SCRIPT', 'IFRAME', 'B2'].includes(each.tagName.toUpperCase())
             || [...each.attributes].some(({ name }) => name.startsWith('on')))
           .map((each) => each.outerHTML).concat(window.ran ? ['a script ran'] : []);",
        &[],
    );
    assert_eq!(injected, json!([]));
}

/// A saved history in which every value is hostile.
fn hostile_history() -> Value {
    let long = "w".repeat(20_000);
    let node = |key: &str, role: &str, view: Value| {
        json!({
            "key": key, "system": key.split('/').next(), "role": role, "name": TEXT,
            "address": TEXT, "host": TEXT, "health": TEXT, "since": TEXT, "started": -1,
            "faults_on": true,
            "faults": { "partitions": [{ "peers": [TEXT, long], "direction": TEXT }],
                "delay": [TEXT, null], "loss": 1e308 }, "traffic": { TEXT: { "sent": 1e308 } },
            "view": view,
        })
    };
    let nested =
        json!({ "a": { "a": { "a": { "a": { "a": { "a": { "a": { "a": TEXT } } } } } } } });
    let nodes = json!([
        node(
            "overlay/x",
            "overlay-leader",
            json!({ "role": TEXT, "team": long, "queued": -1,
            "queue_limit": 1e308, "neighbors": [[TEXT, false], TEXT, null, 7] })
        ),
        node(
            "raft/x",
            "raft-node",
            json!({ "id": TEXT, "role": "leader", "term": 9e99,
            "vote": TEXT, "last": 1e15, "commit": -5, "members": [TEXT, { "id": TEXT }],
            "store": TEXT })
        ),
        node("raft/y", "raft-node", json!({ "role": TEXT, "term": TEXT, "last": null })),
        node(
            "chord/x",
            "chord-node",
            json!({ "bits": 1e9, "node": { "id": "9".repeat(60) },
            "fingers": [{ "index": TEXT, "count": 1e308, "peer": { "id": TEXT } }, null],
            "successors": TEXT, "keys": "many",
            "phase": TEXT })
        ),
        node(
            "chord/5",
            "chord-node",
            json!({ "bits": 160, "node": { "id": 5 },
            "successors": [{ "id": "18446744073709551615" }], "predecessor": { "id": TEXT } })
        ),
        node(&format!("{TEXT}/z"), TEXT, nested),
        json!({ "key": "raft/null", "view": null, "faults": null, "traffic": [], "name": null }),
        json!(7),
        json!(null),
        json!([]),
    ]);
    let guarantee = json!({ "id": TEXT, "system": TEXT, "title": TEXT, "passed": false, "since": 1,
        "checked": 1e308, "evidence": [TEXT, long, null, 7] });
    let event = json!({ "at": 2, "node": format!("raft/{TEXT}"), "text": TEXT });
    let action = json!({ "at": 2, "system": "overlay", "text": TEXT, "problem": TEXT,
        "trace_id": TEXT,
        "response": { "visits": [{ "process": TEXT, "parent": TEXT }], "path": TEXT } });
    json!({
        "kind": "ensemble-console-history", "version": 3, "from": 1, "to": 3,
        "snapshot": { "at": 1, "nodes": nodes, "guarantees": [guarantee, 7], "spans": TEXT },
        "frames": [{ "at": 2, "nodes": TEXT, "gone": [7, null], "events": [event, 7],
            "actions": [action, null] }, { "at": 3 }],
    })
}

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    cluster.open_console(page, &[]);
    page.expect_text("#connection", "Live");
    let path = page.downloads().join(format!("{}.json", "<b2>"));
    fs::write(&path, hostile_history().to_string()).expect("written");
    page.upload("#open-file", &path);
    page.expect_text("#connection", "File <b2>.json");
    page.run("document.getElementById('scrubber').focus();", &[]);
    page.press(keys::END);
    page.expect_text("#guarantee-summary", "1 check failed");
    page.expect_text("#feed", TEXT);
    let views = ["overview", "overlay", "raft", "chord", "guarantees", "%3Cimg%20src=x%3E"];
    for view in views {
        page.run(
            "location.hash = `#/${arguments[0] === 'overview' ? '' : arguments[0]}`;",
            &[json!(view)],
        );
        // The description of a system appears after its drawing has been loaded.
        page.wait_until(
            "the view with its drawing",
            "const known = ['overlay', 'raft', 'chord'].includes(arguments[0]);
             return decodeURIComponent(arguments[0]) === document.querySelector('main').dataset.view
               && (!known || document.querySelector('main .lead').textContent !== '');",
            &[json!(view)],
        );
        page.run_frames(3);
        assert_not_executed(page);
        // The number of glyphs may change while the view is drawn.
        for at in 0.. {
            let exists = page.run(
                "const glyph = document.querySelectorAll('main .glyph')[arguments[0]];
                 glyph?.dispatchEvent(new MouseEvent('click', { bubbles: true }));
                 return glyph !== undefined;",
                &[json!(at)],
            );
            if exists != true {
                break;
            }
            page.run("document.getElementById('node-details').click();", &[]);
            page.expect("#panel");
            page.run_frames(2);
            assert_not_executed(page);
        }
        let fits = page.run("return document.scrollingElement.scrollWidth <= innerWidth;", &[]);
        assert_eq!(fits, true, "{view} is wider than the screen");
    }
}
