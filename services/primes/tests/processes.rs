//! Tests a real server on loopback, with the native client, a legacy client, and many clients at
//! once.

use rustix::process::Signal;
use testing::collector::{Collector, caller};
use testing::commands::Shell;
use testing::http::served_requests;
use testing::process::{Process, free_address, port_of};
use testing::wait::{DEADLINE, until};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

struct Server {
    process: Process,
    address: String,
    side_address: String,
}

impl Server {
    /// Starts a server, and waits until it listens.
    async fn start() -> Self {
        Self::start_with(&[]).await
    }

    async fn start_with(settings: &[(&'static str, String)]) -> Self {
        let [address, side_address] = [free_address(), free_address()];
        let ports =
            [("PRIMES_PORT", port_of(&address)), ("PRIMES_SIDE_PORT", port_of(&side_address))];
        let process =
            Process::start(env!("CARGO_BIN_EXE_primes-server"), [&ports, settings].concat());
        // The server opens the side port last.
        until(&process, async || TcpStream::connect(&side_address).await.ok()).await;
        Self { process, address, side_address }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(&self.address).await.expect("it listens")
    }
}

/// Sends a text, and returns the next bytes that arrive.
async fn request(stream: &mut TcpStream, text: &str) -> String {
    let mut response = [0; 100];
    stream.write_all(text.as_bytes()).await.expect("sent");
    let reading = tokio::time::timeout(DEADLINE, stream.read(&mut response)).await;
    let length = reading.expect("in time").expect("a response");
    String::from_utf8_lossy(&response[..length]).into_owned()
}

#[tokio::test]
async fn legacy_client_needs_no_newline() {
    let server = Server::start().await;
    let mut stream = server.connect().await;
    for (number, is) in [(15_492_781, "is"), (15_492_810, "is not")] {
        let response = request(&mut stream, &number.to_string()).await;
        assert_eq!(response, format!("{is} prime"), "{number}");
    }
}

#[tokio::test]
async fn pipelined_requests_get_responses_in_order() {
    let server = Server::start().await;
    let mut stream = server.connect().await;
    let large = 2_u128.pow(127) - 1;
    let lines = format!("7\n{large}\nabc\n{}\n10", "1".repeat(100_000));
    stream.write_all(lines.as_bytes()).await.expect("sent");
    stream.shutdown().await.expect("no more lines");
    let mut responses = String::new();
    let reading = tokio::time::timeout(DEADLINE, stream.read_to_string(&mut responses)).await;
    reading.expect("in time").expect("a response");
    let expected = [
        "is prime",
        "is probably prime",
        "error: \"abc\" is not a whole number; send digits such as 15492781",
        "error: the number is too long; send at most 1000 digits",
        "is not prime",
    ];
    assert_eq!(responses.lines().collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn thousand_idle_clients_do_not_disturb_a_thousand_busy_ones() {
    chassis::platform::raise_file_limit();
    let server = Server::start().await;
    let mut idle = Vec::new();
    let mut busy = Vec::new();
    for _ in 0..1000 {
        idle.push(server.connect().await);
        busy.push(server.connect().await);
    }
    let mut clients = JoinSet::new();
    for mut stream in busy {
        clients.spawn(async move {
            for _ in 0..20 {
                assert_eq!(request(&mut stream, "15492781\n").await, "is prime\n");
            }
        });
    }
    clients.join_all().await;
    for stream in &mut idle {
        assert_eq!(request(stream, "15492810\n").await, "is not prime\n");
    }
}

#[tokio::test]
async fn interrupted_server_stops_although_clients_are_connected() {
    let mut server = Server::start().await;
    let mut stream = server.connect().await;
    assert_eq!(request(&mut stream, "7\n").await, "is prime\n");
    server.process.signal(Signal::INT);
    assert!(server.process.wait_for_exit(DEADLINE).await.success());
    assert_eq!(stream.read(&mut [0]).await.expect("closed in order"), 0);
    assert!(!server.process.log().contains("shutdown deadline"), "{}", server.process.log());
}

#[tokio::test]
async fn commands_print_the_output_of_the_original_spec() {
    let server = Server::start().await;
    let shell =
        Shell::new(primes_tools::SYSTEM.commands, std::slice::from_ref(&server.side_address));
    let responses = shell.succeed("15492781 15492810").await;
    assert_eq!(responses.text, "15492781 is prime\n15492810 is not prime\n");
    assert_eq!(
        (&responses.json[0]["is_prime"], &responses.json[1]["is_prime"]),
        (&true.into(), &false.into())
    );
    let responses = shell.succeed("explain 15492810").await;
    assert_eq!(responses.text, "15492810 is not prime: its smallest factor is 2\n");
    assert!(shell.fail("seven", 1).await.starts_with("\"seven\" is not a whole number"));
    let checked = shell.succeed("check --during 0.5").await;
    assert_eq!(checked.json[0][0]["passed"], true, "{checked:?}");
}

#[tokio::test]
async fn load_sends_slow_large_numbers_and_small_ones() {
    let server = Server::start().await;
    let shell = Shell::at_endpoint(primes_tools::SYSTEM.commands, &server.address);
    let load = shell.succeed("load --clients 4 --seconds 1 --work-ms 200").await;
    assert!(load.json[0]["large"]["p50_ms"].as_u64() >= Some(100), "{load:?}");
    assert!(load.json[0]["small"]["succeeded"].as_u64() >= Some(1), "{load:?}");
}

#[tokio::test]
async fn endpoint_is_the_port_for_clients() {
    let server = Server::start().await;
    let shell = Shell::at_endpoint(primes_tools::SYSTEM.commands, &server.address);
    assert_eq!(shell.succeed("7").await.text, "7 is prime\n");
    let error = shell.fail("check", 1).await;
    assert!(error.contains("side port") && !error.contains("h2"), "{error}");
    let error =
        Shell::at_endpoint(primes_tools::SYSTEM.commands, &server.side_address).fail("7", 1).await;
    assert!(error.starts_with(&server.side_address), "{error}");
}

#[tokio::test]
async fn legacy_server_gets_the_twelve_numbers_and_needs_no_newline() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    // The server reports odd numbers as prime, and closes a connection after twelve responses.
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            for _ in 0..12 {
                let mut number = [0; 100];
                let length = stream.read(&mut number).await.expect("a number");
                let number = String::from_utf8_lossy(&number[..length]);
                let is_odd = number.trim().parse::<u64>().expect("digits") % 2 == 1;
                let response = if is_odd { "is prime" } else { "is not prime" };
                stream.write_all(response.as_bytes()).await.expect("sent");
            }
        }
    });
    let shell = Shell::at_endpoint(primes_tools::SYSTEM.commands, &address);
    let text = shell.succeed("").await.text;
    assert!(text.starts_with("15492781 is prime\n") && text.ends_with("\n1550784 is not prime\n"));
    assert_eq!(text.lines().count(), 12);
    shell.fail(&"3 ".repeat(13), 1).await;
}

#[tokio::test]
async fn two_servers_need_only_their_ports() {
    let mut servers = Vec::new();
    for address in [free_address(), free_address()] {
        let port = port_of(&address);
        let process = Process::start(env!("CARGO_BIN_EXE_primes-server"), [("PRIMES_PORT", port)]);
        let mut stream = until(&process, async || TcpStream::connect(&address).await.ok()).await;
        assert_eq!(request(&mut stream, "7\n").await, "is prime\n");
        servers.push((process, stream));
    }
    for (_, stream) in &mut servers {
        assert_eq!(request(stream, "8\n").await, "is not prime\n");
    }
}

#[tokio::test]
async fn client_above_the_limit_of_connections_gets_an_error() {
    let server = Server::start_with(&[("ENSEMBLE_CONNECTIONS", "1".to_owned())]).await;
    let mut first = server.connect().await;
    assert_eq!(request(&mut first, "7\n").await, "is prime\n");
    let mut connections = Vec::new();
    // Rejected clients that stay connected must not keep later ones from learning the reason.
    for _ in 0..100 {
        let mut stream = server.connect().await;
        let error = request(&mut stream, "7\n").await;
        assert!(error.starts_with("error: the server has too many connections"), "{error}");
        connections.push(stream);
    }
    until(&server.process, async || {
        let mut stream = TcpStream::connect(&server.side_address).await.ok()?;
        let response = request(&mut stream, "GET /health HTTP/1.1\r\nhost: x\r\n\r\n").await;
        connections.push(stream);
        response.starts_with("HTTP/1.1 503").then_some(())
    })
    .await;
}

#[tokio::test]
async fn request_continues_the_trace_of_its_command_and_is_counted() {
    let collector = Collector::start();
    let server =
        Server::start_with(&[("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", collector.url())]).await;
    let shell =
        Shell::new(primes_tools::SYSTEM.commands, std::slice::from_ref(&server.side_address));
    let (span, trace, root) = caller(1);
    assert_eq!(span.scope(shell.succeed("7")).await.text, "7 is prime\n");
    let (parent, _) = collector
        .until(&trace, |spans| {
            Some(spans.iter().find(|span| span.name == "IsPrime")?.parent.clone())
        })
        .await;
    assert_eq!(parent, root);

    request(&mut server.connect().await, "abc\n").await;
    let count = |status| served_requests(&server.side_address, "IsPrime", status);
    assert_eq!(["OK", "INVALID_ARGUMENT"].map(count), [1, 1]);
}

#[tokio::test]
async fn server_that_the_user_names_gets_no_trace_context() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address").to_string();
    let shell = Shell::at_endpoint(primes_tools::SYSTEM.commands, &address);
    let serving =
        async { request(&mut listener.accept().await.expect("a client").0, "is prime").await };
    let (_, line) = tokio::join!(caller(1).0.scope(shell.succeed("7")), serving);
    assert_eq!(line, "7\n");
}

#[tokio::test]
async fn response_in_other_words_is_quoted_even_without_a_newline() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let mut client = primes::client::Client::connect(&address, DEADLINE).await.unwrap();
    let (mut stream, _) = listener.accept().await.unwrap();
    stream.write_all(b"Prime!").await.unwrap();
    stream.shutdown().await.unwrap();
    let error = client.request("7").await.unwrap_err().to_string();
    assert_eq!(error, r#"we sent "7" and expected `is prime` or `is not prime`, but got "Prime!""#);
}
