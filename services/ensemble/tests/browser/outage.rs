//! The page after responses that are cut off, and after a restart of the console.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::page::Page;
use crate::sandbox::eventually;

/// The headers of a response whose body never arrives.
const CUT_RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n";

pub(crate) fn test(cluster: &mut Cluster, page: &mut Page) {
    cluster.start_console(&[]);
    let proxy = Proxy::start(&cluster.console.address);
    proxy.cut_once("/systems");
    page.open(&proxy.address);
    // The browser logs every failed request. A new console knows no node, and so no log, at first.
    page.allowed_errors.extend(["net::ERR_", "MIME type", "/logs?"]);
    drawing(&proxy, page);
    trace(&proxy, page);
    log(cluster, &proxy, page);
    command(cluster, page);
    assert_eq!(*proxy.cuts.lock().unwrap(), [""; 0], "every cut has taken effect");
}

/// The drawing appears although a style sheet and an import of its script have failed.
fn drawing(proxy: &Proxy, page: &Page) {
    proxy.cut_once("/graph.js");
    proxy.cut_once("/overlay.css");
    page.visit("overlay");
    page.wait_until(
        "all processes serve",
        "return document.querySelectorAll('#overlay-graph .card[data-health=serving]').length
           === 6;",
        &[],
    );
    page.expect_text("main .lead", "A leader queues requests");
    let has_style = "return [...document.styleSheets]
        .some((sheet) => sheet.href.endsWith('/overlay.css') && sheet.cssRules.length > 0);";
    assert_eq!(page.run(has_style, &[]), true);
    // Older browsers, such as Chromium 150, never fetch the URL of a failed module again.
    let urls = "const urls = performance.getEntriesByType('resource').map((it) => it.name);
                return new Set(urls.filter((url) => url.endsWith('/graph.js'))).size;";
    assert!(page.run(urls, &[]).as_u64() > Some(1), "the retry uses another URL");
}

fn trace(proxy: &Proxy, page: &Page) {
    page.command("overlay forward hello", "processed");
    let id = page.run("return document.querySelector('#commands [data-trace]').dataset.trace", &[]);
    proxy.cut_once(&format!("/traces/{}", id.as_str().expect("an id")));
    page.click("#commands [data-trace]");
    page.expect("#waterfall .span-row");
    page.expect_gone("main .error:not(:empty)");
}

/// A new console numbers the lines from the start. The page shows all of them, and each once.
fn log(cluster: &mut Cluster, proxy: &Proxy, page: &Page) {
    page.visit("overview");
    let lines = write_log(cluster);
    proxy.cut_once("/logs");
    page.click("#overview [data-node='overlay/F']");
    page.click("#node-details");
    expect_log(page, &lines);
    // The page reconnects to the same console.
    page.run("window.dispatchEvent(new Event('online'));", &[]);
    expect_log(page, &write_log(cluster));
    cluster.start_console(&[("CONSOLE_NODES", &cluster.nodes("overlay-f"))]);
    expect_log(page, &[lines, write_log(cluster)].concat());
    page.click("#panel-close");
}

/// Restarts F until the console has more of its lines, and returns all of them.
fn write_log(cluster: &Cluster) -> Vec<Value> {
    let read = || {
        let path = "/logs?node=overlay/F&level=info";
        let (_, body) = testing::http::request(&cluster.console.address, "GET", path, None).ok()?;
        serde_json::from_str::<Value>(&body).expect("JSON")["lines"].as_array().cloned()
    };
    let before = eventually("the console knows F", read).len();
    eventually("the console receives a line", || {
        cluster.sandbox.succeed(&["stop", "overlay-f"]);
        cluster.sandbox.succeed(&["start", "overlay-f"]);
        read().filter(|lines| lines.len() > before)
    })
}

/// Waits until the page shows each of these lines exactly once.
#[track_caller]
fn expect_log(page: &Page, lines: &[Value]) {
    page.wait_until(
        "each line is shown once",
        "const shown = [...document.querySelectorAll('#panel-log li')].map((it) => it.textContent);
         return new Set(shown).size === shown.length && arguments[0].every(({ at, message }) => {
           const time = new Date(at).toISOString().slice(17, 23);
           return shown.some((it) => it.includes(time) && it.includes(message));
         });",
        &[json!(lines)],
    );
}

/// A command that ends with the console is not a success, even if the console stops gracefully.
fn command(cluster: &mut Cluster, page: &Page) {
    for (signal, value) in [(Signal::TERM, "stopped"), (Signal::KILL, "killed")] {
        cluster.start_console(&[]);
        page.visit("raft");
        page.expect("#actions form");
        page.fill("#command-line", "ensemble raft watch outage");
        eventually("the command prints", || {
            // The command fails until the new console has found the nodes.
            let start = "const run = document.getElementById('run');
                         if (run.textContent === 'Run') run.click();";
            page.run(start, &[]);
            cluster.sandbox.succeed(&["raft", "put", "outage", value]);
            let output =
                page.run("return document.getElementById('command-output').innerText", &[]);
            output.as_str()?.contains(value).then_some(())
        });
        cluster.console.signal(signal);
        page.expect_text("#command-output .error", "It may have taken effect");
    }
}

/// Forwards the connections of the browser to the console, and cuts off chosen responses.
struct Proxy {
    address: String,
    cuts: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    fn start(console: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("an address").to_string();
        let proxy = Self { address, cuts: Arc::default() };
        let (console, cuts) = (console.to_owned(), proxy.cuts.clone());
        thread::spawn(move || {
            for browser in listener.incoming().flatten() {
                let (console, cuts) = (console.clone(), cuts.clone());
                thread::spawn(move || forward(&browser, &console, &cuts));
            }
        });
        proxy
    }

    /// Cuts off the response to the next request whose first line contains this text.
    fn cut_once(&self, text: &str) {
        self.cuts.lock().unwrap().push(text.to_owned());
    }
}

fn forward(browser: &TcpStream, console: &str, cuts: &Mutex<Vec<String>>) -> io::Result<()> {
    let console = &TcpStream::connect(console)?;
    thread::scope(|scope| {
        scope.spawn(|| {
            let _ = io::copy(&mut &*console, &mut &*browser);
            browser.shutdown(Shutdown::Both)
        });
        let _ = forward_requests(browser, console, cuts);
        console.shutdown(Shutdown::Both)
    })
}

/// Returns when the browser has disconnected, or when a response has been cut off.
fn forward_requests(
    mut browser: &TcpStream,
    mut console: &TcpStream,
    cuts: &Mutex<Vec<String>>,
) -> io::Result<()> {
    let mut buffer = [0; 16 << 10];
    while let length @ 1.. = browser.read(&mut buffer)? {
        let request = String::from_utf8_lossy(&buffer[..length]);
        let line = request.lines().next().unwrap_or_default();
        if cuts.lock().unwrap().extract_if(.., |text| line.contains(&**text)).next().is_some() {
            return browser.write_all(CUT_RESPONSE);
        }
        console.write_all(&buffer[..length])?;
    }
    Ok(())
}
