//! Tests the static site, served from a subpath by a plain file server. Run `scripts/site` first.

use std::path::Path;

use serde_json::{Value, json};
use simulator::Simulation;
use testing::browser::{BrowserKind, FileServer};

use crate::appearance::{inspect, set_scheme};
use crate::page::Page;
use crate::student::{self, open};

/// More events than any run of a lesson has.
const EVENTS: usize = 1_500;

/// Sends a query to the model of the page.
const ASK: &str = "
    const [system, query, done] = arguments;
    import(new URL('../simulator/source.js', location.href))
      .then(({ ask }) => ask(system, query))
      .then(JSON.stringify, (error) => JSON.stringify(error.message)).then(done);";
/// No known script fails an assertion of a real model. So this gives the worker a model that panics
/// at its 38th event, and returns the response to a query for more.
const PANIC: &str = "
    class Instance {
      constructor() {
        const memory = { buffer: new ArrayBuffer(1000) };
        const bytes = new Uint8Array(memory.buffer);
        let size = 0;
        const respond = () => {
          const { from, to } = JSON.parse(new TextDecoder().decode(bytes.subarray(0, size)));
          const text = to > 37 ? 'too far' : JSON.stringify({ events: Array(to - from).fill(0) });
          size = new TextEncoder().encodeInto(text, bytes).written;
          if (to > 37) throw new Error('unreachable');
          return true;
        };
        const reserve = (wanted) => ((size = wanted), 0);
        this.exports = { memory, reserve, respond, address: () => 0, length: () => size };
      }
    }
    const path = new URL('../simulator/worker.js', location.href);
    const source = `WebAssembly.Instance = ${Instance}; importScripts('${path}');`;
    const { port1, port2 } = new MessageChannel();
    port1.onmessage = ({ data }) => arguments[0](data.response);
    const query = { script: '', from: 10, to: 200 };
    new Worker(URL.createObjectURL(new Blob([source]))).postMessage({ query }, [port2]);";
/// Returns the links of all pages that lead nowhere, and all that a page loads from elsewhere.
const BROKEN_LINKS: &str = "
    const [root, done] = arguments;
    const pages = new Map();
    const load = async (url) => {
      const response = await fetch(url);
      const text = /\\.html$/.test(url) ? await response.text() : '';
      return response.ok && new DOMParser().parseFromString(text, 'text/html');
    };
    (async () => {
      const problems = [];
      pages.set(`${root}toc.html`, await load(`${root}toc.html`));
      for (const [from, page] of pages) {
        for (const link of page ? page.querySelectorAll('[href], [src]') : []) {
          const url = new URL(link.getAttribute('href') ?? link.getAttribute('src'), from);
          const [file, anchor] = url.href.split('#');
          if (!file.startsWith(root)) {
            if (link.tagName !== 'A' || url.origin === location.origin) problems.push(url.href);
            continue;
          }
          if (!pages.has(file)) pages.set(file, await load(file));
          const isAnchor = anchor && !anchor.includes('=') && link.closest('main');
          const target = pages.get(file);
          if (!target || (isAnchor && !target.getElementById(decodeURIComponent(anchor))))
            problems.push(`${from}: ${url}`);
        }
      }
      done(pages.size > 100 ? problems : ['too few pages']);
    })();";

pub(crate) fn test(page: &mut Page) {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("..");
    assert!(target.join("site/index.html").exists(), "run scripts/site first");
    let server = FileServer::start(&target);
    let root = format!("{}site/", server.url);
    let page_of = |system: &str| format!("{root}simulate/{system}.html");
    for simulation in catalog::simulations() {
        open(page, &page_of(simulation.system), "run=setup");
        compare_lessons(page, simulation);
    }
    student::test(page, &page_of);
    survive_hostile_scripts(page, &page_of("raft"));
    read_the_book(page, &root);
    find_every_lesson(page, &root);
    keep_answers_hidden(page, &root);
    if page.kind() == BrowserKind::Chromium {
        assert_eq!(page.run_async(BROKEN_LINKS, &[json!(root)]), json!([]));
        inspect_pages(page, &root);
        page.assert_no_errors();
    }
}

/// Every run of every lesson has the same sentences at the same times as in the native build.
fn compare_lessons(page: &Page, simulation: &Simulation) {
    let system = simulation.system;
    let transcript = |recording: &Value| -> Vec<String> {
        let events = recording["events"].as_array().unwrap_or_else(|| panic!("{recording}"));
        let line = |event: &Value| format!("{} {} {}", event["at"], event["text"], event["bug"]);
        events.iter().map(line).chain([recording["violation"].to_string()]).collect()
    };
    for run in simulation.all_lessons().flat_map(|lesson| lesson.runs()) {
        let script = run.script();
        let native = json!(simulation.record(&script, 0..EVENTS, || false).expect("it is valid"));
        let query = json!({ "script": script, "from": 0, "to": EVENTS });
        let response = page.run_async(ASK, &[json!(system), query]);
        let browser = serde_json::from_str(response.as_str().expect("text")).expect("JSON");
        let native = transcript(&native);
        let browser = transcript(&browser);
        let difference = native.iter().zip(&browser).find(|(one, other)| one != other);
        assert_eq!(difference, None, "{system} {}", run.name);
    }
}

fn survive_hostile_scripts(page: &Page, raft: &str) {
    let recording = page.run_async(PANIC, &[]);
    assert_eq!(recording["events"], json!(vec![0; 27]));
    assert!(recording["end"].as_str().is_some_and(|end| end.ends_with("too far")), "{recording}");
    open(page, raft, "run=setup;until+never&at=end");
    page.expect_text("#error", "no step mentions this text");
    page.choose("#lesson", "lesson=election");
    page.expect_text("#chapter-title", "An election");
}

/// Waits for an element in the page's last frame.
fn expect_in_frame(page: &Page, css: &str) {
    let script = "return [...document.querySelectorAll('iframe')].at(-1)
        .contentDocument.querySelector(arguments[0]) !== null;";
    page.wait_until(css, script, &[json!(css)]);
}

fn read_the_book(page: &Page, root: &str) {
    page.go_to(root);
    expect_in_frame(page, "body[data-playing] .packet");
    page.click("main table a[href='chord.html']");
    page.click(".open-lesson");
    expect_in_frame(page, "#chapter:not([hidden])");
    page.run("document.querySelector('.mermaid').scrollIntoView();", &[]);
    page.expect(".mermaid svg[aria-roledescription]:not([aria-roledescription=error])");
    page.run("document.querySelector('[data-end-of]').scrollIntoView();", &[]);
    page.expect(".sidebar a.finished[href='chord.html']");
    page.click("#mdbook-search-toggle");
    page.write("#mdbook-searchbar", "fencing");
    page.expect_text("#mdbook-searchresults", "Mutual exclusion");
}

/// The first page links to the list of lessons.
fn find_every_lesson(page: &Page, root: &str) {
    page.go_to(root);
    page.click(".all-lessons");
    student::follow_the_path(page);
}

fn keep_answers_hidden(page: &Page, root: &str) {
    let answer = "main .terminal + details";
    let run_exercise = ".open-lesson[href*='#text=']";
    let solution = format!("main p:has(> {run_exercise}) + details");
    page.go_to(&format!("{root}snapshots.html"));
    for (details, label) in [(answer, "Show the answer"), (&solution, "Show the solution")] {
        page.expect_text(&format!("{details} summary"), label);
        page.expect_gone(&format!("{details} p"));
        page.click(&format!("{details} summary"));
        page.expect(&format!("{details} p"));
    }
    page.expect_text(run_exercise, "Run this exercise");
    page.click(run_exercise);
    page.expect("iframe[src*='#text=']");
    expect_in_frame(page, "#chapter:not([hidden])");
}

fn inspect_pages(page: &Page, root: &str) {
    let mut problems = String::new();
    for (width, scheme) in [(390, "light"), (1400, "light"), (1400, "dark")] {
        page.resize(width, 844);
        set_scheme(page, scheme);
        for path in ["", "raft.html", "primes.html", "simulate/", "simulate/raft.html#lesson=terms"]
        {
            page.go_to(&format!("{root}{path}"));
            page.expect("main :is(h1, .glyph)");
            inspect(page, &format!("site-{path}-{width}-{scheme}"), &mut problems);
        }
    }
    assert!(problems.is_empty(), "{problems}");
}
