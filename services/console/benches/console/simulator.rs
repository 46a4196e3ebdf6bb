//! Measures how long the simulator's page takes in Chromium to draw a step, and to draw a frame
//! during playback. On the static site, it measures how soon a chapter's first lesson is usable.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use testing::bench::figures::{Figure, Section};
use testing::browser::{Browser, BrowserKind, FileServer};
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;

const EVENTS: u64 = 10_000;
/// Some algorithms accept more nodes, but only if other parameters change too.
const MAX_NODES: u64 = 64;
const PLAYING_MS: u64 = 5_000;

/// Waits until the run is shown. Returns the milliseconds since the page was requested.
const OPEN: &str = "
    const poll = () => document.querySelector('body[data-event]:not([data-loading])')
      ? arguments[0](performance.now()) : setTimeout(poll, 5);
    poll();";
/// Presses a key a hundred times. Returns the milliseconds until each next frame was drawn.
const STEP: &str = "
    const [key, done] = arguments;
    const drawn = () => new Promise((next) => requestAnimationFrame(() => setTimeout(next)));
    (async () => {
      const times = [];
      while (times.length < 100) {
        const start = performance.now();
        const event = new KeyboardEvent('keydown', { key, shiftKey: true, bubbles: true });
        document.body.dispatchEvent(event);
        await drawn();
        times.push(performance.now() - start);
      }
      done(times);
    })();";
/// Plays at a tenth of real time. Returns the milliseconds of each frame.
const PLAY: &str = "
    const [duration, done] = arguments;
    const speed = document.getElementById('speed');
    speed.value = '0.1';
    speed.dispatchEvent(new Event('change'));
    document.getElementById('play').click();
    const [times, start] = [[], performance.now()];
    let last = start;
    const frame = () => {
      times.push(performance.now() - last);
      last = performance.now();
      last - start < duration ? requestAnimationFrame(frame) : done(times);
    };
    requestAnimationFrame(frame);";
/// Waits until the lesson in a chapter is shown. Returns the milliseconds since the chapter was
/// requested, and the kilobytes that both pages have loaded.
const OPEN_CHAPTER: &str = "
    const bytes = (page) => page.performance.getEntries()
      .reduce((sum, entry) => sum + (entry.transferSize ?? 0), 0);
    const poll = () => frames[0]?.document.querySelector('body[data-event]:not([data-loading])')
      ? arguments[0]([performance.now(), (bytes(window) + bytes(frames[0])) / 1000])
      : setTimeout(poll, 5);
    poll();";

/// Opens each chapter of the site without a cache, from a server that does not compress.
pub(super) fn measure_site() -> anyhow::Result<Section> {
    let site = Path::new(env!("CARGO_TARGET_TMPDIR")).join("../site");
    ensure!(site.is_dir(), "there is no site; run scripts/site");
    let server = FileServer::start(&site);
    let browser = Browser::start(BrowserKind::Chromium);
    let link = json!({ "offline": false, "latency": 20,
        "downloadThroughput": 1_250_000, "uploadThroughput": 1_250_000 });
    browser.chromium("Network.enable", &json!({}));
    browser.chromium("Network.emulateNetworkConditions", &link);
    let mut section = Section::new("Site: a first visit at 10 Mbit/s and 20 ms".to_owned(), "");
    for system in catalog::simulations().map(|simulation| simulation.system) {
        browser.chromium("Network.clearBrowserCache", &json!({}));
        browser.go_to(&format!("{}{system}.html", server.url));
        let opened = browser.run_async(OPEN_CHAPTER, &[]);
        browser.post("/frame", &json!({ "id": 0 }));
        let step = quantile(&browser.run_async(STEP, &[json!("ArrowRight")]), 0.99);
        for (what, unit, value) in [
            ("first lesson usable", "ms", opened[0].as_f64()),
            ("transferred", "kB", opened[1].as_f64()),
            ("step forward, p99", "ms", step),
        ] {
            section.add(Figure::new(format!("{system}: {what}"), unit, value));
        }
    }
    Ok(section)
}

pub(super) async fn measure() -> anyhow::Result<Section> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    let server = tokio::spawn(page::serve(listener, simulator_ui::routes(&console::simulations())));
    let section = spawn_blocking(move || {
        let browser = Browser::start(BrowserKind::Chromium);
        let about = format!("each algorithm with many nodes, at event {EVENTS} or its last");
        let mut section = Section::new(format!("Simulator: {about}"), "");
        for simulation in catalog::simulations() {
            let nodes = simulation.parameters().into_iter().find(|each| each.name == "nodes");
            let nodes = nodes.map(|nodes| nodes.max.min(MAX_NODES));
            let script = nodes.map_or("setup".into(), |nodes| format!("setup nodes={nodes}"));
            let link = simulator_ui::link(address, simulation.system, Some(("run", &script)));
            browser.go_to(&format!("{link}&at={EVENTS}"));
            let name = |what| format!("{} ({script}): {what}", simulation.system);
            section.add(Figure::new(name("open"), "ms", browser.run_async(OPEN, &[]).as_f64()));
            for (what, key) in
                [("step back, p99", "ArrowLeft"), ("step forward, p99", "ArrowRight")]
            {
                let time = quantile(&browser.run_async(STEP, &[json!(key)]), 0.99);
                section.add(Figure::new(name(what), "ms", time));
            }
            let frame = quantile(&browser.run_async(PLAY, &[json!(PLAYING_MS)]), 0.9);
            section.add(Figure::new(name("frame while playing, p90"), "ms", frame));
        }
        section
    });
    let section = section.await.context("the browser has failed");
    server.abort();
    section
}

fn quantile(times: &Value, share: f64) -> Option<f64> {
    let mut times: Vec<_> = times.as_array()?.iter().filter_map(Value::as_f64).collect();
    times.sort_by(f64::total_cmp);
    times.get(((times.len() as f64 - 1.0) * share) as usize).copied()
}
