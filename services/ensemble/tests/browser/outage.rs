//! Tests that the page recovers from truncated responses and from a console restart. The proxy
//! serves the console under a path, as JupyterHub does.

use std::io::{self, BufRead, BufReader, Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use rustix::process::Signal;
use serde_json::{Value, json};
use testing::http::request;

use crate::cluster::Topology;
use crate::page::Page;
use crate::sandbox::eventually;

/// The proxy removes this from each path, and forwards no request without it.
const PREFIX: &str = "/proxy/8080";
/// The headers of a response whose body never arrives.
const CUT_RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\n";
const BAD_GATEWAY: &[u8] = b"HTTP/1.1 502 Bad Gateway\r\ncontent-length: 0\r\n\r\n";
/// Makes the page close its stream of events, and open a new one.
const RECONNECT: &str = "window.dispatchEvent(new Event('online'));";
const UNKNOWN_OUTCOME: &str = "may have taken effect";

pub(crate) fn test(cluster: &mut Topology, page: &mut Page) {
    cluster.start_console(&[]);
    let proxy = Proxy::start(&cluster.console.address);
    for path in ["/systems", "/overlay/0/stage.js", "/overlay/stage.css"] {
        proxy.inject(path, Fault::Cut);
    }
    // The page must add the slash after the prefix.
    page.open(&format!("{}{PREFIX}#", proxy.address));
    // The browser logs every failed request. A new console knows no node, and so no log, at first.
    page.allowed_errors.extend([
        "net::ERR_",
        "MIME type",
        "/logs?",
        "status of 409",
        "status of 502",
    ]);
    drawing(page);
    missed_events(cluster, &proxy, page);
    trace(&proxy, page);
    log(cluster, &proxy, page);
    lost_response(cluster, &proxy, page);
    command(cluster, page);
    simulator(cluster, page);
    assert_eq!(*proxy.faults.lock().expect("not poisoned"), [], "every fault has taken effect");
}

/// The drawing appears although a style sheet and an import of its script have failed.
fn drawing(page: &Page) {
    page.visit("overlay");
    page.expect_count("#drawing .glyph[data-health=serving]", 6);
    page.expect_text("main .lead", "A leader queues requests");
    let has_style = "return [...document.styleSheets]
        .some((sheet) => sheet.href.endsWith('/overlay/stage.css') && sheet.cssRules.length > 0);";
    assert_eq!(page.run(has_style, &[]), true);
    // Older browsers, such as Chromium 150, never fetch the URL of a failed module again.
    let urls = "const urls = performance.getEntriesByType('resource').map((it) => it.name);
                return new Set(urls.filter((url) => /overlay.*stage.js$/.test(url))).size;";
    assert!(page.run(urls, &[]).as_u64() > Some(1), "the retry uses another URL");
}

/// The page fetches the events that it has missed while its stream was down.
fn missed_events(cluster: &Topology, proxy: &Proxy, page: &Page) {
    proxy.is_stream_down.store(true, Ordering::SeqCst);
    page.run(RECONNECT, &[]);
    let console = &cluster.console.address;
    let command = json!({ "system": "overlay", "words": ["forward", "missed"] }).to_string();
    request(console, "POST", "/run", Some(&command)).expect("a response");
    eventually("the event is in the history", || {
        request(console, "GET", "/history", None).ok()?.1.find("forward missed")
    });
    proxy.is_stream_down.store(false, Ordering::SeqCst);
    page.expect_text("#overlay-feed", "overlay forward missed");
}

fn trace(proxy: &Proxy, page: &Page) {
    page.command("overlay forward hello", "processed");
    let id = page.run("return document.querySelector('#commands [data-trace]').dataset.trace", &[]);
    proxy.inject(&format!("/traces/{}", id.as_str().expect("an id")), Fault::Cut);
    page.click("#commands [data-trace]");
    page.expect("#waterfall .span-row");
    page.expect_gone("main .error:not(:empty)");
}

/// A new console numbers the lines from the start. The page shows all of them, and each once.
fn log(cluster: &mut Topology, proxy: &Proxy, page: &Page) {
    page.visit("overview");
    let lines = write_log(cluster);
    proxy.inject("/logs", Fault::Cut);
    page.click("#overview [data-node='overlay/F'] .glyph-body");
    page.click("#node-details");
    expect_log(page, &lines);
    page.run(RECONNECT, &[]);
    expect_log(page, &write_log(cluster));
    cluster.start_console(&[("CONSOLE_NODES", &cluster.nodes("overlay-f"))]);
    expect_log(page, &[lines, write_log(cluster)].concat());
    page.click("#panel-close");
}

/// Sends requests until the console has more of F's lines, and returns all of them.
fn write_log(cluster: &Topology) -> Vec<Value> {
    let read = || {
        let path = "/logs?node=overlay/F&level=info";
        let (_, body) = request(&cluster.console.address, "GET", path, None).ok()?;
        serde_json::from_str::<Value>(&body).expect("JSON")["lines"].as_array().cloned()
    };
    let before = eventually("the console knows F", read).len();
    eventually("the console receives a line", || {
        cluster.sandbox.succeed(&["overlay", "forward", "hello"]);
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

/// The browser repeats a request on its own if a reused connection closes without a response.
fn lost_response(cluster: &mut Topology, proxy: &Proxy, page: &Page) {
    cluster.start_console(&[]);
    page.visit("raft");
    page.expect("#actions form");
    page.expect_count("#drawing .glyph[data-health=serving]", 5);
    for (key, response) in [("closed", &b""[..]), ("bad-gateway", BAD_GATEWAY)] {
        proxy.inject("/run", Fault::Replace(response));
        page.command(&format!("raft put {key} value"), UNKNOWN_OUTCOME);
        let stored = cluster.sandbox.json(&["raft", "get", key, "--json"]);
        assert_eq!(stored["version"], 1, "the key is written once: {stored}");
    }
}

/// A command that ends with the console is not a success, even if the console stops gracefully.
fn command(cluster: &mut Topology, page: &Page) {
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
        page.expect_text("#command-output .error", UNKNOWN_OUTCOME);
    }
}

/// The link to the simulator, its modules and the redirect to the lessons stay under the prefix.
fn simulator(cluster: &mut Topology, page: &Page) {
    cluster.start_console(&[]);
    page.click("#simulate");
    page.expect("#picture .glyph");
    page.run("location.assign('./');", &[]);
    page.expect("main[data-view=lessons] #view-title");
}

/// Forwards the connections of the browser to the console, and breaks chosen responses.
#[derive(Clone)]
struct Proxy {
    address: String,
    console: String,
    /// Each applies to the next request whose first line contains its text.
    faults: Arc<Mutex<Vec<(String, Fault)>>>,
    is_stream_down: Arc<AtomicBool>,
}

/// A fault of one request. The proxy closes the connection after it.
#[derive(Debug, PartialEq)]
enum Fault {
    /// The browser receives headers without a body.
    Cut,
    /// The console runs the command to its end, and the browser receives these bytes.
    Replace(&'static [u8]),
}

impl Proxy {
    fn start(console: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let proxy = Self {
            address: listener.local_addr().expect("an address").to_string(),
            console: console.to_owned(),
            faults: Arc::default(),
            is_stream_down: Arc::default(),
        };
        let shared = proxy.clone();
        thread::spawn(move || {
            for browser in listener.incoming().flatten() {
                let proxy = shared.clone();
                thread::spawn(move || proxy.forward(&browser));
            }
        });
        proxy
    }

    fn inject(&self, text: &str, fault: Fault) {
        self.faults.lock().expect("not poisoned").push((text.to_owned(), fault));
    }

    fn take_fault(&self, line: &str) -> Option<Fault> {
        if line.contains("/events") && self.is_stream_down.load(Ordering::SeqCst) {
            return Some(Fault::Cut);
        }
        let mut faults = self.faults.lock().expect("not poisoned");
        let index = faults.iter().position(|(text, _)| line.contains(text))?;
        Some(faults.remove(index).1)
    }

    fn forward(&self, browser: &TcpStream) -> io::Result<()> {
        let console = &TcpStream::connect(&self.console)?;
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = io::copy(&mut &*console, &mut &*browser);
                browser.shutdown(Shutdown::Both)
            });
            let _ = self.forward_requests(browser, console);
            console.shutdown(Shutdown::Both)
        })
    }

    /// Returns when the browser has disconnected, or after a fault.
    fn forward_requests(&self, mut browser: &TcpStream, mut console: &TcpStream) -> io::Result<()> {
        let mut requests = BufReader::new(browser);
        loop {
            let request = read_request(&mut requests)?;
            let (method, rest) = request.split_once(' ').expect("a request line");
            let rest = rest.strip_prefix(PREFIX).ok_or(io::ErrorKind::NotFound)?;
            let request = format!("{method} /{}", rest.trim_start_matches('/'));
            match self.take_fault(request.lines().next().unwrap_or_default()) {
                None => console.write_all(request.as_bytes())?,
                Some(Fault::Cut) => return browser.write_all(CUT_RESPONSE),
                Some(Fault::Replace(response)) => {
                    let mut other = TcpStream::connect(&self.console)?;
                    other.write_all(request.as_bytes())?;
                    let mut lines = BufReader::new(other).lines().map_while(Result::ok);
                    lines.find(|line| line.contains("\"done\""));
                    return browser.write_all(response);
                }
            }
        }
    }
}

/// Reads the headers and the body of the next request.
fn read_request(browser: &mut impl BufRead) -> io::Result<String> {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") {
        if browser.read_line(&mut request)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    let length = request.lines().find_map(|line| line.strip_prefix("Content-Length: "));
    let length = length.map_or(0, |length| length.parse().expect("a number"));
    browser.take(length).read_to_string(&mut request)?;
    Ok(request)
}
