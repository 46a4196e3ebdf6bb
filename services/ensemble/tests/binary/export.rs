//! Tests exporting traces, metrics and logs to the user's own collector.

use std::collections::BTreeSet;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

use chassis::Tls;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use prost::Message as _;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::sandbox::{SERVICES, Sandbox, eventually};
use crate::traces::collectors;

const PATHS: [&str; 3] = ["/v1/traces", "/v1/metrics", "/v1/logs"];

/// A request's line and headers, and its body.
type Export = (String, Vec<u8>);

/// An OTLP/HTTP server that records all requests and gives each the same status.
struct HttpCollector {
    port: u16,
    exports: Arc<Mutex<Vec<Export>>>,
}

impl HttpCollector {
    fn start(status: u16, tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("it is bound").port();
        let exports = Arc::<Mutex<Vec<Export>>>::default();
        let recorded = exports.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let tls = tls.clone().map(|config| ServerConnection::new(config).expect("valid"));
                let recorded = recorded.clone();
                thread::spawn(move || match tls {
                    Some(session) => serve(StreamOwned::new(session, stream), status, &recorded),
                    None => serve(stream, status, &recorded),
                });
            }
        });
        Self { port, exports }
    }

    fn exports(&self, path: &str) -> Vec<Export> {
        let line = format!("POST {path} HTTP/1.1");
        let exports = self.exports.lock().expect("not poisoned");
        exports.iter().filter(|(head, _)| head.starts_with(&line)).cloned().collect()
    }

    /// Whether an export to this path contains this text, such as the value of an attribute.
    fn has(&self, path: &str, text: &str) -> bool {
        self.exports(path).iter().any(|(_, body)| String::from_utf8_lossy(body).contains(text))
    }

    fn log_records(&self) -> Vec<LogRecord> {
        let decode = |(_, body): Export| ExportLogsServiceRequest::decode(&*body).expect("OTLP");
        let requests = self.exports("/v1/logs").into_iter().map(decode);
        let processes = requests.flat_map(|request| request.resource_logs);
        let scopes = processes.flat_map(|process| process.scope_logs);
        scopes.flat_map(|scope| scope.log_records).collect()
    }
}

fn serve(stream: impl Read + Write, status: u16, exports: &Mutex<Vec<Export>>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.expect("a length").parse().expect("a number")];
        stream.read_exact(&mut body)?;
        exports.lock().expect("not poisoned").push((head, body));
        write!(stream.get_mut(), "HTTP/1.1 {status} Status\r\ncontent-length: 0\r\n\r\n")?;
        stream.get_mut().flush()?;
    }
}

#[test]
fn hosted_backend_receives_all_signals_over_https() {
    let mut sandbox = Sandbox::new();
    sandbox.succeed(&["certs"]);
    let certs = sandbox.home().join("certs");
    let tls = Tls::read(&certs.join("console")).expect("certificates");
    let backend = HttpCollector::start(200, Some(tls.public_server()));
    sandbox.set("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("https://127.0.0.1:{}", backend.port));
    sandbox.set("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    sandbox.set("OTEL_EXPORTER_OTLP_CERTIFICATE", &certs.join("ca.crt").display().to_string());
    sandbox.set("OTEL_EXPORTER_OTLP_HEADERS", "authorization=Bearer%20key");
    sandbox.set("OTEL_SERVICE_NAME", "one-name-for-all");
    sandbox.set("OTEL_METRIC_EXPORT_INTERVAL", "500");
    // With TLS, the console logs a login token.
    sandbox.up(&["--tls"]);
    sandbox.retry(&["overlay", "forward", "hello"]);
    for path in PATHS {
        eventually(path, || {
            SERVICES.iter().all(|instance| backend.has(path, instance)).then_some(())
        });
        assert!(backend.has(path, "one-name-for-all"), "{path}");
        for (head, _) in backend.exports(path) {
            assert!(head.contains("authorization: Bearer key\r\n"), "{head}");
        }
    }
    sandbox.succeed(&["down"]);
    assert!(backend.has("/v1/logs", "OTLP on") && !backend.has("/v1/logs", "#token="));
    let records = backend.log_records();
    let ids: BTreeSet<_> = records.iter().map(|record| &record.trace_id).collect();
    let traces = backend.exports("/v1/traces");
    let is_exported =
        |id: &[u8]| traces.iter().any(|(_, body)| body.windows(16).any(|bytes| bytes == id));
    assert!(ids.len() > 1, "no line has a trace id");
    assert!(ids.iter().all(|id| id.is_empty() || is_exported(id)), "{ids:?}");
}

#[test]
fn exported_log_line_has_the_fields_of_its_span() {
    let backend = HttpCollector::start(200, None);
    let mut sandbox = Sandbox::new();
    sandbox.set("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://127.0.0.1:{}", backend.port));
    sandbox.set("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    sandbox.up(&["text"]);
    sandbox.succeed(&["text", "--timeout=60", "split", "--delimiter=,", "a,b"]);
    let is_split = |line: &LogRecord| format!("{:?}", line.body).contains("a call to Split");
    let line = eventually("the line arrives", || backend.log_records().into_iter().find(is_split));
    assert!(line.attributes.iter().any(|field| field.key == "bytes"), "{line:?}");
}

#[test]
fn headers_reach_the_collector_but_not_the_console() {
    let (_runtime, [own, console]) = collectors();
    let mut sandbox = Sandbox::new();
    sandbox.set("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", &own.url());
    sandbox.set("OTEL_EXPORTER_OTLP_HEADERS", "api-key=secret");
    sandbox.set("ENSEMBLE_CONSOLE_URL", &console.url());
    sandbox.up(&["overlay-a"]);
    // The response is incomplete, but it has a trace.
    sandbox.run(&["overlay", "forward", "hello"]);
    let has_key = [own, console].map(|collector| {
        let span = eventually("a span arrives", || collector.spans().pop());
        span.headers.contains_key("api-key")
    });
    assert_eq!(has_key, [true, false]);
}

#[test]
fn failing_collector_costs_one_warning_for_all_signals() {
    let backend = HttpCollector::start(401, None);
    let mut sandbox = Sandbox::new();
    sandbox.set("OTEL_EXPORTER_OTLP_ENDPOINT", &format!("http://127.0.0.1:{}", backend.port));
    sandbox.set("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf");
    sandbox.set("OTEL_METRIC_EXPORT_INTERVAL", "100");
    sandbox.up(&["overlay-a"]);
    // An exporter tries again only after it has handled its first failure.
    eventually("each signal has failed twice", || {
        sandbox.run(&["overlay", "forward", "hello"]);
        PATHS.iter().all(|path| backend.exports(path).len() >= 2).then_some(())
    });
    let log = sandbox.succeed(&["logs", "overlay-a"]);
    let url = format!("127.0.0.1:{}", backend.port);
    let warnings: Vec<_> = log.lines().filter(|line| line.contains(&url)).collect();
    assert!(matches!(warnings[..], [warning] if warning.contains("401")), "{log}");
}
