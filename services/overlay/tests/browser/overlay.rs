//! Tests the overlay view, its request animations and its traces.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::cluster::Topology;
use crate::page::Page;
use crate::sandbox::eventually;

/// Records the positions of all animated messages, frame by frame.
const RECORD_FLIGHTS: &str = "
    window.flights = new Map();
    const record = () => {
      for (const dot of document.querySelectorAll('#drawing .flight')) {
        if (dot.getAttribute('visibility') !== 'visible') continue;
        if (!window.flights.has(dot)) window.flights.set(dot, new Set());
        window.flights.get(dot).add(dot.getAttribute('transform'));
      }
      if (window.flights) requestAnimationFrame(record);
    };
    record();";
/// Whether requests and responses have moved.
const HAVE_MOVED: &str = "
    return ['request', 'response'].every((kind) => [...window.flights].some(([dot, places]) =>
      places.size > 1 && dot.classList.contains(`flight-${kind}`)));";

/// Draws other numbers of processes and hosts, and returns the edges that cross a third process.
const CROSSINGS: &str = "
    import('/panel/overlay/0/stage.js').then((stage) => (window.stage = stage));
    return [[7, 1], [7, 2], [6, 6], [24, 3]].flatMap(([total, hosts]) => {
      const nodes = Array.from({ length: total }, (_, n) => ({ name: `${n}`, address: 'a:1',
        state: { host: 1 + (n % hosts), role: ['leader', 'team_leader'][n] ?? 'worker',
          neighbors: [n % 4 ? 1 : 0, n - 1].map((other) => [`${other}`, true]) } }));
      const area = { x: 400, width: 800, height: 400, rem: 16 };
      const places = window.stage.place(nodes, area);
      const backdrop = new window.stage.Backdrop();
      backdrop.update({ nodes, area, places });
      document.querySelector('#drawing svg').append(backdrop.element);
      const crossing = [...backdrop.element.querySelectorAll('.edge > *')].filter((edge) => {
        const along = (_, n) => edge.getPointAtLength((edge.getTotalLength() * n) / 100);
        const points = Array.from({ length: 101 }, along);
        const touches = (at) => points.some((p) => Math.hypot(p.x - at.x, p.y - at.y) < at.radius);
        return [...places.values()].filter(touches).length !== 2;
      });
      backdrop.element.remove();
      return crossing.map((edge) => edge.outerHTML);
    });";

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    cluster.open_console(page, &[]);
    page.visit("overlay");
    page.wait_until(
        "six processes and six edges",
        "return document.querySelectorAll('#drawing .glyph[data-health=serving]').length === 6
           && document.querySelectorAll('#drawing .edge').length === 6;",
        &[],
    );
    page.wait_until_empty("no edge crosses a process", CROSSINGS);
    forward(cluster, page);
    forward_with_faults(cluster, page);
    traces(page);
}

fn forward(cluster: &Topology, page: &Page) {
    page.run(RECORD_FLIGHTS, &[]);
    let count = "overlay forward --operation word-count 'one two three'";
    page.command(count, "0 lines, 3 words, 13 bytes");
    page.expect_text("#overlay-feed", "one two three");
    // A slow page may draw a message only once, so there are several.
    eventually("requests and responses move", || {
        page.command("overlay forward hello", "processed");
        page.expect_text("#overlay-last", "means that A forwarded the request");
        page.run_frames(30);
        (page.run(HAVE_MOVED, &[]) == true).then_some(())
    });
    // The page knows the requests of other clients from their traces.
    page.run("window.flights.clear();", &[]);
    eventually("requests of others move", || {
        cluster.sandbox.succeed(&["overlay", "forward", "hello"]);
        page.run_frames(30);
        (page.run(HAVE_MOVED, &[]) == true).then_some(())
    });
    cluster.sandbox.succeed(&["overlay", "forward", "--team", "green", "hello"]);
    page.expect_text("#overlay-last", "through A, B, C.");
    // A new page shows earlier commands.
    page.reload();
    page.expect_text("#overlay-feed", "one two three");
}

/// A partial response names the missing processes, and a complete one names its detours.
fn forward_with_faults(cluster: &Topology, page: &Page) {
    inject(cluster, &json!({ "node": "overlay/B", "fault": "partition", "peers": ["C"] }));
    page.expect("#drawing .wall[data-link='overlay/B>overlay/C']");
    page.command("overlay forward hello", "missing: C");
    page.expect_text("#command-outcome .tag.warn", "incomplete");
    page.expect_text("#overlay-feed", "(incomplete)");
    assert_eq!(page.count("#command-output .error"), 0);
    page.run_frames(2);
    let hidden = page.run("return document.getElementById('command-output').scrollTop;", &[]);
    assert_eq!(hidden, 0, "the result stays in view");
    cluster.sandbox.fail_with(&["overlay", "forward", "--team", "green", "hello"], 3, "");
    page.expect_text("#overlay-last", "through A, B. Missing: C.");
    inject(cluster, &json!({ "node": "overlay/B", "fault": "heal" }));
    page.expect_gone("#drawing .wall[data-link='overlay/B>overlay/C']");
    inject(cluster, &json!({ "node": "overlay/A", "fault": "partition", "peers": ["E"] }));
    eventually("the team is reached through another process", || {
        page.command("overlay forward hello", "processed");
        let text = "return document.getElementById('command-output').textContent;";
        let text = page.run(text, &[]);
        text.as_str().expect("text").contains("pink was reached through B").then_some(())
    });
    inject(cluster, &json!({ "node": "overlay/A", "fault": "heal" }));
}

fn inject(cluster: &Topology, fault: &Value) {
    let fault = Some(fault.to_string());
    let response =
        testing::http::request(&cluster.console.address, "POST", "/faults", fault.as_deref());
    assert_eq!(response.expect("a response").0, 200);
}

fn traces(page: &Page) {
    page.visit("traces");
    page.expect("#trace-list a");
    page.expect_text("#trace-stats", "0 dropped");
    page.write("#trace-text", "nothing has this name");
    page.expect_text("#traces-empty", "No trace matches");
    page.expect_gone("#trace-list a");
    page.fill("#trace-text", "Forward");
    page.choose("#trace-service", "overlay-worker");
    let id = page.wait_until(
        "a trace of the console and all six processes",
        "const row = [...document.querySelectorAll('#trace-list a')]
           .find((each) => each.textContent.includes('17 spans'));
         return row?.dataset.trace;",
        &[],
    );
    page.click(&format!("#trace-list [data-trace={id}]"));
    page.wait_until(
        "a waterfall of the console and all six processes",
        "const names = [...document.querySelectorAll('#waterfall .span-name b')]
           .map((each) => each.textContent);
         return names.length === 17 && [...new Set(names)].sort().join('') === 'ABCDEFconsole';",
        &[],
    );
    page.expect_text("#waterfall", "Forward to B →");
    page.click("#waterfall li:nth-child(6) .span-row");
    page.expect_text("#span-detail", "overlay-team-leader");
    page.click("#trace-export");
    let (_, trace) = page.downloaded("trace-", ".json");
    assert_eq!(count_spans(&trace), 17, "{trace}");
    page.click("a[href='#/traces']");
    page.click("#traces-export");
    let (_, all) = page.downloaded("traces", ".json");
    assert!(count_spans(&all) > 17, "{all}");
    // The page waits for a trace that has not arrived yet.
    let unknown_id = "0123456789abcdef0123456789abcdef";
    page.run("location.hash = `#/traces/${arguments[0]}`;", &[json!(unknown_id)]);
    page.expect_text("#trace-lead", "Waiting for spans");
    assert_eq!(
        page.count("main .axis span, #trace-lead ~ .row .legend li"),
        0,
        "nothing of the previous trace"
    );
    // The panel of a process links to its traces.
    page.visit("overview");
    page.click("#overview [data-node='overlay/F'] .glyph-body");
    page.click("#node-details");
    page.click("#panel-traces");
    page.expect("#trace-list a");
    for (filter, value) in [("service", "overlay-worker"), ("node", "F")] {
        let script = "return document.getElementById(`trace-${arguments[0]}`).value;";
        assert_eq!(page.run(script, &[json!(filter)]), value);
    }
    page.write("#trace-node", "nobody");
    page.expect_text("#traces-empty", "No trace matches");
}

fn count_spans(text: &str) -> usize {
    let file: Value = serde_json::from_str(text).expect("JSON");
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let resources = list(&file["resourceSpans"]);
    let scopes = resources.iter().flat_map(|resource| list(&resource["scopeSpans"]));
    let spans = scopes.flat_map(|scope| list(&scope["spans"]));
    let spans = spans.filter(|span| span["traceId"].as_str().is_some_and(|id| id.len() == 32));
    // An exporter sends a span again after a timeout.
    spans.map(|span| span["spanId"].to_string()).collect::<BTreeSet<_>>().len()
}
