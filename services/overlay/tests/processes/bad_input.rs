//! Tests that bad input gets an error that says how to fix it, and doesn't affect other clients.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use chassis::client::channel::Channel;
use overlay::client::Error;
use proto::compat::overlay_node_client::OverlayNodeClient;
use proto::compat::{Request, Response};
use proto::ensemble::overlay::v1 as pb;
use proto::ensemble::overlay::v1::overlay_service_client::OverlayServiceClient;
use proto::ensemble::peers::v1::Handshake;
use tonic::Code;
use tonic::codegen::http::uri::PathAndQuery;
use tonic_prost::ProstCodec;
use tonic_types::StatusExt as _;

use crate::cluster::{LONG_FAILURE_TIMEOUT, Overlay, TIMEOUT, process, start};
use testing::peers::rejection;
use testing::process::free_address;
use testing::wait::{until, until_logged};

#[tokio::test]
async fn invalid_settings_are_named_with_a_remedy() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let addresses = [("OVERLAY_ADDRESSES", format!("A={address}"))];
    let in_use = start('A', &addresses).expect_failure(TIMEOUT).await;
    assert!(
        in_use.contains(&address) && in_use.contains("another process uses this port"),
        "{in_use}"
    );
    let published =
        [("OVERLAY_ADDRESSES", "A=203.0.113.1:1"), ("ENSEMBLE_LISTEN", &free_address())];
    let public = start('A', &published).expect_failure(TIMEOUT).await;
    assert!(public.contains("203.0.113.1:1") && public.contains("needs TLS"), "{public}");
    for (id, variables, expected) in [
        ('A', [("OVERLAY_ID", "Z")], "unknown process 'Z': expected one of A, B, C, D, E, F"),
        ('A', [("OVERLAY_ID", "C")], "run overlay-worker"),
        ('A', [("OVERLAY_QUEUE", "1")], "OVERLAY_QUEUE is not a setting"),
        ('A', [("OVERLAY_QUEUE_LIMIT", "many")], "OVERLAY_QUEUE_LIMIT must be a whole number"),
        ('A', [("OVERLAY_ADDRESSES", "A")], "expected NAME=HOST:PORT"),
        ('A', [("OVERLAY_CONFIG", "/nowhere.json")], "/nowhere.json"),
        ('A', [("ENSEMBLE_LISTEN", "203.0.113.1:1")], "set ENSEMBLE_TLS_DIR"),
        ('A', [("ENSEMBLE_TLS_DIR", "/nowhere")], "tls.crt"),
        ('A', [("ENSEMBLE_LOG", "overlay=loud")], "ENSEMBLE_LOG"),
        ('A', [("ENSEMBLE_LOG", "warning")], "ENSEMBLE_LOG"),
        ('A', [("ENSEMBLE_THREADS", "0")], "ENSEMBLE_THREADS must be at least 1"),
        ('A', [("OVERLAY_FAILURE_TIMEOUT_MS", "1")], "OVERLAY_FAILURE_TIMEOUT_MS (1ms) must"),
    ] {
        let mut all = vec![("OVERLAY_ADDRESSES", "A=127.0.0.1:1,C=127.0.0.1:2")];
        all.extend(variables);
        let log = start(id, &all).expect_failure(TIMEOUT).await;
        assert!(log.contains(expected), "{variables:?}: {log}");
    }
}

#[tokio::test]
async fn invalid_requests_name_the_field() {
    let cluster = Overlay::start(&[LONG_FAILURE_TIMEOUT]).await;
    let mut client = OverlayServiceClient::new(cluster.channel('A').await);
    let valid = || pb::ForwardRequest { payload: "x".into(), ..pb::ForwardRequest::default() };
    let too_large = vec![0; (8 << 20) + 1];
    for (field, request) in [
        ("hops[1]", pb::ForwardRequest { hops: vec!["B".into(), "Q".into()], ..valid() }),
        ("payload", pb::ForwardRequest { payload: too_large.into(), ..valid() }),
    ] {
        let status = client.forward(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{field}: {status}");
        let details = status.get_details_bad_request().expect("rich details");
        assert_eq!(details.field_violations[0].field, field);
    }
    // The largest payload is split and merged.
    let payload = vec![7; 8 << 20];
    let operation = pb::Operation::Digest.into();
    let digest = overlay::work::digest_text(&payload);
    let payload = payload.into();
    let timeout_ms = Some(60_000);
    let largest = pb::ForwardRequest { payload, operation, timeout_ms, ..valid() };
    assert_eq!(client.forward(largest).await.unwrap().into_inner().result, digest);
    let past = pb::ForwardRequest { timeout_ms: Some(0), ..valid() };
    assert_eq!(client.forward(past).await.unwrap_err().code(), Code::DeadlineExceeded);
    let huge = pb::ForwardRequest { payload: vec![0; 20 << 20].into(), ..valid() };
    assert_eq!(client.forward(huge).await.unwrap_err().code(), Code::OutOfRange);
    let mut worker = OverlayServiceClient::new(cluster.channel('C').await);
    let pink = pb::ForwardRequest { team: pb::Team::Pink.into(), ..valid() };
    let status = worker.forward(pink).await.unwrap_err();
    assert!(status.message().contains("C does not serve the pink team"), "{status}");
    // Processes in forged hops are skipped, and reported as missing.
    let forged = pb::ForwardRequest { hops: vec!["B".into()], ..valid() };
    let response = client.forward(forged).await.unwrap().into_inner();
    assert_eq!(response.result, "A|E|F-processed;D-processed;E-processed");
    assert_eq!(response.missing[0].process_id, "B");
    cluster.wait_until_complete().await;
}

#[tokio::test]
async fn links_are_accepted_only_from_neighbors() {
    let cluster = Overlay::start(&[]).await;
    let handshake = Handshake {
        system: "overlay".into(),
        version: 3,
        cluster: "A,B,C,D,E,F with topology bb8c8524".into(),
        node: 6,
        name: "F".into(),
        to: 1,
        ..Handshake::default()
    };
    assert_eq!(rejection(cluster.nodes.address('A'), &handshake).await, "NOT_A_NEIGHBOR");
}

#[tokio::test]
async fn process_with_another_topology_is_rejected() {
    let mut cluster = Overlay::start(&[]).await;
    let other = overlay::TWO_HOSTS.replacen("pink", "green", 1);
    cluster.nodes.run_with('E', &[("OVERLAY_CONFIG", &other)]);
    until_logged(&cluster.nodes['E'], "A,B,C,D,E,F with topology").await;
    cluster.until(|response| response.missing.iter().any(|missing| missing.process == "E")).await;
}

#[tokio::test]
async fn idle_connections_and_garbage_do_not_affect_clients() {
    let cluster = Overlay::start(&[LONG_FAILURE_TIMEOUT]).await;
    let address = cluster.nodes.address('A').to_owned();
    let silent: Vec<_> = (0..1000).filter_map(|_| TcpStream::connect(&address).ok()).collect();
    assert_eq!(silent.len(), 1000);
    let garbage: [&[u8]; 4] = [
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"GET /nothing HTTP/1.1\r\nhost: x\r\n\r\n",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\xff\xff\xff\xff\xff\xff\xff\xff\xff\xff",
        &[0xff; 100_000],
    ];
    for bytes in garbage {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        // The server may close before it has read everything.
        let _ = stream.write_all(bytes);
        let _ = stream.shutdown(std::net::Shutdown::Write);
        let mut response = Vec::new();
        let _ = stream.read_to_end(&mut response);
    }
    let client = cluster.client('A').await;
    for _ in 0..20 {
        assert!(process(&client, b"x", TIMEOUT).await.unwrap().complete);
    }
    let log = cluster.nodes['A'].log();
    assert!(!log.contains("panicked"), "{log}");
    // The process closes idle connections.
    let mut last = silent.into_iter().next_back().unwrap();
    last.set_read_timeout(Some(TIMEOUT)).unwrap();
    assert_eq!(last.read(&mut [0; 1]).unwrap_or(0), 0);
}

#[tokio::test]
async fn grpc_deadline_limits_the_request_and_leaves_time_for_the_way_back() {
    let cluster = Overlay::start(&[LONG_FAILURE_TIMEOUT]).await;
    cluster.nodes['F'].signal(rustix::process::Signal::STOP);
    let mut client = OverlayNodeClient::new(cluster.channel('A').await);
    const WITHOUT_F: &str = "A|B|C-processed;B-processed;E|D-processed;E-processed";
    // On a busy machine E may respond too late for A, or A for this client.
    until(&cluster.nodes['A'], async || {
        let mut request = tonic::Request::new(Request { payload: "x".into(), hops: Vec::new() });
        request.set_timeout(Duration::from_millis(700));
        let early = tokio::time::timeout(Duration::from_millis(600), client.forward(request));
        let response = early.await.ok()?.ok()?;
        (response.get_ref().result == WITHOUT_F).then_some(())
    })
    .await;
}

#[tokio::test]
async fn request_that_times_out_during_another_upload_is_rejected() {
    let cluster = Overlay::start(&[LONG_FAILURE_TIMEOUT]).await;
    cluster.nodes['F'].signal(rustix::process::Signal::STOP);
    let client = cluster.client('A').await;
    until(&cluster.nodes['A'], async || {
        tokio::select! {
            _ = upload_nothing(cluster.channel('A').await) => None,
            outcome = process(&client, b"x", Duration::from_millis(500)) => {
                matches!(outcome, Err(Error::Exhausted(_))).then_some(())
            }
        }
    })
    .await;
}

/// Begins a request whose payload never arrives, and returns the server's error.
async fn upload_nothing(channel: Channel) -> Code {
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.unwrap();
    let empty_stream = tonic::Request::new(tokio_stream::pending::<Request>());
    let path = PathAndQuery::from_static("/OverlayNode/Forward");
    let codec = ProstCodec::<Request, Response>::default();
    client.client_streaming(empty_stream, path, codec).await.unwrap_err().code()
}

#[tokio::test]
async fn incomplete_request_times_out() {
    let mut cluster = Overlay::start(&[("ENSEMBLE_GRACE_MS", "60000")]).await;
    let code = tokio::time::timeout(TIMEOUT, upload_nothing(cluster.channel('A').await)).await;
    assert_eq!(code.expect("the server times out"), Code::DeadlineExceeded);
    cluster.nodes['A'].signal(rustix::process::Signal::TERM);
    assert!(cluster.nodes['A'].wait_for_exit(TIMEOUT).await.success());
}
