"""Validates the Kubernetes manifests, and runs their pods in Docker instead of a cluster."""

import pathlib

import pytest

from support import cli, manifests, rpc
from support.wait import TIMEOUT, wait_until

OVERLAY = pathlib.Path("k8s/overlays/raft")
STORE = "etcdserverpb.KV"
CLUSTER = "ensemble.raft.v1.ClusterService"
# The role of a member that votes, as GetStatus reports it.
VOTER = 1

pytestmark = pytest.mark.kubernetes


@pytest.mark.parametrize("components", [(), ("tls", "tls-optional")], ids=["plain", "tls"])
@pytest.mark.parametrize("overlay_path", manifests.overlays(), ids=lambda path: path.name)
def test_manifests_are_valid(overlay_path, components):
    resources, versions = manifests.render(overlay_path, *components), manifests.versions()
    assert resources
    # A field that both the oldest and the newest version have is in all versions between them.
    assert manifests.problems(resources, [versions[0], versions[-1]]) == []


def test_only_raft_and_the_console_have_their_own_certificates():
    secrets = {
        workload["metadata"]["name"]: volume["secret"]["secretName"]
        for overlay in manifests.overlays()
        for workload in manifests.workloads(manifests.render(overlay, "tls", "tls-optional"))
        for volume in manifests.pod(workload)["volumes"]
        if volume["name"] == "tls"
    }
    own = {name: secret for name, secret in secrets.items() if secret != "ensemble-tls"}
    assert own == {"raft": "ensemble-tls-raft", "console": "ensemble-tls-console"}


def test_no_resource_belongs_to_two_overlays():
    owners: dict[str, pathlib.Path] = {}
    for overlay in manifests.overlays():
        for resource in manifests.render(overlay):
            name = manifests.name_of(resource)
            assert owners.setdefault(name, overlay) == overlay, name


def call(port: int, path: str, **fields):
    """Calls a method of the node behind a port."""
    return rpc.call(rpc.schema(port), port, path, **fields)


def members(port: int) -> dict[int, int]:
    """The role of each member that a node knows."""
    response = call(port, f"{CLUSTER}/GetStatus")
    return {each.member.id: each.member.role for each in response.members}


def put(port: int, key: str) -> None:
    """Writes a key. Waits for a leader if necessary."""
    fields = {"key": key.encode(), "value": b"1"}
    wait_until(f"{key!r} is written", lambda: call(port, f"{STORE}/Put", **fields).header.revision)


def has_key(port: int, key: str) -> bool:
    """Whether a node finds a key. Waits for a leader if necessary."""
    fields = {"key": key.encode()}
    response = wait_until("the node responds", lambda: call(port, f"{STORE}/Range", **fields))
    return response.count == 1


def remove_member(port: int, ordinal: int) -> None:
    """Removes a member from the cluster. Waits for a leader if necessary."""

    def is_removed() -> bool:
        # A request that failed may have taken effect.
        if ordinal in members(port):
            call(port, f"{CLUSTER}/RemoveMember", id=ordinal)
        return ordinal not in members(port)

    wait_until(f"member {ordinal} is removed", is_removed)


def test_raft_pods_keep_their_keys_through_a_rolling_update_and_scaling(deploy):
    pods = deploy(OVERLAY)
    replicas = pods.workload["spec"]["replicas"]
    pods.start(0, 10)
    wait_until("the first pod is alive", lambda: pods.probe_passes(0, "livenessProbe"))
    assert not pods.probe_passes(0, "readinessProbe"), "a pod is ready without the others"
    for ordinal in range(1, replicas):
        pods.start(ordinal, 10 + ordinal)
    for ordinal in range(replicas):
        pods.wait_until_ready(ordinal)
    put(pods.port(0), "before")
    # A rolling update. Every pod gets another address.
    for ordinal in reversed(range(replicas)):
        pods.stop(ordinal)
        put(pods.port((ordinal + 1) % replicas), f"while {ordinal} is down")
        pods.start(ordinal, 20 + ordinal)
        pods.wait_until_ready(ordinal)
    # Scale up.
    for ordinal in (replicas, replicas + 1):
        pods.start(ordinal, 10 + ordinal)
    voters = dict.fromkeys(range(replicas + 2), VOTER)
    for ordinal in voters:
        port = pods.wait_until_ready(ordinal)
        wait_until(f"{pods.name(ordinal)} knows all members", lambda it=port: members(it) == voters)
        for key in ("before", *(f"while {it} is down" for it in range(replicas))):
            assert has_key(port, key), pods.name(ordinal)
    # Scale down: remove the member, then the pod.
    for ordinal in (replicas + 1, replicas):
        remove_member(pods.port(0), ordinal)
        pods.stop(ordinal)
        voters.pop(ordinal)
    wait_until("only the initial members remain", lambda: members(pods.port(0)) == voters)
    put(pods.port(1), "after")
    # Scale up again, with the old volume.
    pods.start(replicas, 10 + replicas)
    assert has_key(pods.wait_until_ready(replicas), "after")


def test_raft_pods_change_to_tls_one_by_one_without_failed_writes(deploy, tmp_path):
    """Two rolling updates, as k8s/README.md describes them."""
    pods = deploy(OVERLAY)
    replicas = pods.workload["spec"]["replicas"]
    names = [f"{pods.name(ordinal)}.{pods.service}" for ordinal in range(replicas)]
    cli.ensemble("certs", "--out", str(tmp_path / "certs"), *names)
    secret = pods.secret("ensemble-tls-raft")
    secret.mkdir()
    for file in (tmp_path / "certs/raft-1").iterdir():
        (secret / file.name).write_bytes(file.read_bytes())
    for ordinal in range(replicas):
        pods.start(ordinal, 10 + ordinal)
    for ordinal in range(replicas):
        pods.wait_until_ready(ordinal)
    # Clients use clear text during the first update, and TLS after it.
    updates = {("tls", "tls-optional"): [], ("tls",): ["--certs", str(tmp_path / "certs/client")]}
    for components, certs in updates.items():
        pods.apply(manifests.render(OVERLAY, *components))
        for ordinal in reversed(range(replicas)):
            pods.stop(ordinal)
            pods.start(ordinal, 20 + ordinal)
            pods.wait_until_ready(ordinal)
            # The names of the pods are unknown here, as with `kubectl port-forward`.
            for other in range(replicas):
                options = ["--endpoints", f"127.0.0.1:{pods.port(other)}", *certs]
                command = ["put", f"{ordinal} {other}", "done"]
                cli.ensemble("raft", *options, "--timeout", str(TIMEOUT), *command)
