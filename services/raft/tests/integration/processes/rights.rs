//! Under TLS, the name in a certificate decides what its holder may do.

use std::fs;
use std::path::{Path, PathBuf};

use chassis::Tls;
use chassis::client::channel::Connector;
use chassis::client::inject::Injection;
use proto::ensemble::peers::v1::peer_service_client::PeerServiceClient as LinkClient;
use proto::ensemble::raft::v1 as pb;
use proto::ensemble::raft::v1::peer_service_client::PeerServiceClient;
use proto::etcdserverpb::cluster_client::ClusterClient;
use proto::etcdserverpb::kv_client::KvClient;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use testing::health;
use testing::http;
use testing::process::free_address;
use tonic::{Code, Status};

use super::cluster::{RaftCluster, TEST_TIMEOUT, get_stale, put};

/// Writes a directory for each name, with certificates of one new authority.
fn write_certificates<const N: usize>(root: &Path, names: [&str; N]) -> [PathBuf; N] {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let authority = params.self_signed(&key).unwrap().pem();
    let issuer = Issuer::new(params, key);
    names.map(|name| {
        let mut params = CertificateParams::new(["localhost".into(), "127.0.0.1".into()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        let key = KeyPair::generate().unwrap();
        let directory = root.join(name);
        let certificate = params.signed_by(&key, &issuer).unwrap();
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("tls.key"), key.serialize_pem()).unwrap();
        fs::write(directory.join("tls.crt"), certificate.pem()).unwrap();
        fs::write(directory.join("ca.crt"), &authority).unwrap();
        directory
    })
}

fn connector(directory: &Path) -> Connector {
    Connector::new(Some(Tls::read(directory).unwrap()))
}

fn is_denied<T>(outcome: Result<T, Status>) -> bool {
    outcome.is_err_and(|status| status.code() == Code::PermissionDenied)
}

#[tokio::test]
async fn certificate_has_only_the_rights_of_its_name() {
    let root = tempfile::tempdir().unwrap();
    let [node, admin, web, client] =
        write_certificates(root.path(), ["raft-1", "admin", "web-7", "client"]);
    let variables = [
        ("ENSEMBLE_TLS_DIR", node.to_str().unwrap()),
        ("ENSEMBLE_FAULTS", "on"),
        ("RAFT_CLIENTS", "web-*"),
    ];
    let cluster = RaftCluster::start_with(connector(&admin), 2, &variables).await;
    cluster.client().session().send(put("k", "1")).await.unwrap();
    let address = cluster.nodes.address(1);
    for (directory, expected) in [
        (&node, [true, true, true, true]),
        (&admin, [true, true, true, false]),
        (&web, [true, false, false, false]),
        (&client, [false, false, false, false]),
    ] {
        let connector = connector(directory);
        let channel = connector.connect(address, TEST_TIMEOUT).await.unwrap();
        let mut members = ClusterClient::new(channel.clone());
        let allowed = [
            !is_denied(KvClient::new(channel.clone()).range(get_stale("k")).await),
            !is_denied(members.member_remove(raft::client::members::remove(9)).await),
            Injection::Heal.inject(&connector, address).await.is_ok(),
            !is_denied(LinkClient::new(channel).link(tokio_stream::empty()).await),
        ];
        assert_eq!(allowed, expected, "{}", directory.display());
        let alive = health::check(address.parse().unwrap(), Some(directory), "", TEST_TIMEOUT);
        assert_eq!(alive.await.unwrap(), health::Status::Serving);
    }
    // The peer calls from the original spec have no handshake, so not even a node may use them.
    let channel = connector(&node).connect(address, TEST_TIMEOUT).await.unwrap();
    let vote = pb::RequestVoteRequest { candidate_id: 2, ..<_>::default() };
    let status = PeerServiceClient::new(channel).request_vote(vote).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented, "{status}");
}

#[tokio::test]
async fn metrics_port_needs_no_certificate_and_serves_no_data() {
    let root = tempfile::tempdir().unwrap();
    let [node, admin] = write_certificates(root.path(), ["raft-1", "admin"]);
    let address = free_address();
    let variables =
        [("ENSEMBLE_TLS_DIR", node.to_str().unwrap()), ("ENSEMBLE_METRICS_LISTEN", &address)];
    let _cluster = RaftCluster::start_with(connector(&admin), 1, &variables).await;
    let (_, metrics) = http::request(&address, "GET", "/metrics", None).unwrap();
    assert!(metrics.contains("etcd_server_is_leader"), "{metrics}");
    let range = http::request(&address, "POST", "/v3/kv/range", Some(r#"{"key": "aw=="}"#));
    assert_eq!(range.unwrap().0, 404);
    let channel = Connector::new(None).connect(&address, TEST_TIMEOUT).await.unwrap();
    let status = KvClient::new(channel).range(get_stale("k")).await.unwrap_err();
    assert_eq!(status.code(), Code::Unimplemented, "{status}");
}
