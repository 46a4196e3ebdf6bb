//! etcd, the baseline for durable writes.

use std::process::Command;

use crate::cluster::Cluster;

/// Adds the arguments for member `id` of a new cluster with `size` members, numbered from 1. All
/// settings are etcd's defaults, except for a larger quota.
pub fn configure(etcd: &mut Command, nodes: &Cluster<usize>, id: usize, size: usize) {
    let client_url = format!("http://{}", nodes.address(id));
    let peer_url = |id| format!("http://{}", nodes.named_address(id, "peers"));
    let members: Vec<_> = (1..=size).map(|id| format!("n{id}={}", peer_url(id))).collect();
    etcd.arg("--data-dir").arg(nodes.directory().join(id.to_string()));
    etcd.args(["--name", &format!("n{id}")]);
    etcd.args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url]);
    etcd.args(["--listen-peer-urls", &peer_url(id)]);
    etcd.args(["--initial-advertise-peer-urls", &peer_url(id)]);
    etcd.args(["--initial-cluster", &members.join(","), "--initial-cluster-state", "new"]);
    etcd.args(["--quota-backend-bytes", &(8_u64 << 30).to_string()]);
}
