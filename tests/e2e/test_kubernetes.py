"""Validates the Kubernetes manifests, and runs their pods in Docker instead of a cluster."""

import pathlib

import cli
import manifests
import pods
import rpc
from harness import PATIENCE, check, expect, until

OVERLAY = pathlib.Path("k8s/overlays/raft")
STORE = "ensemble.raft.v1.StoreService"
CLUSTER = "ensemble.raft.v1.ClusterService"


@check("kubernetes: every overlay is valid")
def valid() -> str:
    count, seen = 0, manifests.versions()
    for overlay in manifests.overlays():
        for components in ((), ("tls", "tls-optional")):
            resources = manifests.render(overlay, *components)
            count += len(resources)
            # A field that both the oldest and the newest version have is in all between them.
            wrong = manifests.problems(resources, [seen[0], seen[-1]])
            expect(not wrong, f"{overlay} {components}: {'; '.join(wrong)}")
    expect(count, "there is no overlay")
    return f"{count} resources, Kubernetes {seen[0]} to {seen[-1]}"


@check("kubernetes: no resource belongs to two overlays")
def apart() -> None:
    owners: dict[str, pathlib.Path] = {}
    for overlay in manifests.overlays():
        for resource in manifests.render(overlay):
            name = manifests.name_of(resource)
            other = owners.setdefault(name, overlay)
            expect(other == overlay, f"{name} is in {other} and in {overlay}")


def members(port: int) -> dict[int, int]:
    """The standing of each member that a node knows."""
    answer = rpc.call(rpc.schema(port), port, f"{CLUSTER}/GetStatus")
    return {each.member.id: each.member.standing for each in answer.members}


def put(port: int, key: str) -> None:
    """Writes a key, and waits for a leader if necessary."""

    def done() -> bool:
        fields = {"key": key.encode(), "value": b"1"}
        return rpc.call(rpc.schema(port), port, f"{STORE}/Put", **fields).done

    until(f"{key!r} is written", done)


def finds(port: int, key: str) -> None:
    """Fails if a node does not find a key. Waits for a leader if necessary."""
    path = f"{STORE}/Get"
    found = until("it answers", lambda: rpc.call(rpc.schema(port), port, path, key=key.encode()))
    expect(found.HasField("item"), f"the node behind port {port} lacks {key!r}")


def remove(port: int, ordinal: int) -> None:
    """Removes a member from the cluster. Waits for a leader if necessary."""

    def removed() -> bool:
        # A request that failed may have taken effect.
        if ordinal in members(port):
            rpc.call(rpc.schema(port), port, f"{CLUSTER}/RemoveMember", id=ordinal)
        return ordinal not in members(port)

    until(f"member {ordinal} is removed", removed)


@check("kubernetes: raft pods form a cluster, survive a rolling update, and scale")
def live() -> str:
    return pods.alive(OVERLAY, lives)


def lives(group: pods.Pods) -> str:
    """Starts three pods, updates them, and scales to five, three and four."""
    replicas = group.set["spec"]["replicas"]
    voter = 1

    group.start(0, 10)
    until("the first is alive", lambda: group.passes(0, "livenessProbe"))
    expect(not group.passes(0, "readinessProbe"), "one of three pods is ready without a majority")
    for ordinal in range(1, replicas):
        group.start(ordinal, 10 + ordinal)
    for ordinal in range(replicas):
        group.ready(ordinal)
    put(group.port(0), "before")
    # A rolling update. Every pod gets another address.
    for ordinal in reversed(range(replicas)):
        group.stop(ordinal)
        put(group.port((ordinal + 1) % replicas), f"while {ordinal} is away")
        group.start(ordinal, 20 + ordinal)
        group.ready(ordinal)
    # Scale up.
    for ordinal in (replicas, replicas + 1):
        group.start(ordinal, 10 + ordinal)
    everybody = dict.fromkeys(range(replicas + 2), voter)
    for ordinal in everybody:
        group.ready(ordinal)
        until(
            f"{group.name(ordinal)} knows all members",
            lambda it=ordinal: members(group.port(it)) == everybody,
        )
        for key in ("before", *(f"while {it} is away" for it in range(replicas))):
            finds(group.port(ordinal), key)
    # Scale down: remove the member, then the pod.
    for ordinal in (replicas + 1, replicas):
        remove(group.port(0), ordinal)
        group.stop(ordinal)
        everybody.pop(ordinal)
    until("only the founders are members", lambda: members(group.port(0)) == everybody)
    put(group.port(1), "after")
    # Scale up again, with the old volume.
    group.start(replicas, 10 + replicas)
    group.ready(replicas)
    finds(group.port(replicas), "after")
    return f"{replicas} pods, {replicas + 2}, {replicas}, {replicas + 1}"


@check("kubernetes: raft changes to TLS pod by pod without failed writes")
def secured() -> str:
    return pods.alive(OVERLAY, changes_to_tls)


def changes_to_tls(group: pods.Pods) -> str:
    """Two rolling updates, as k8s/README.md describes them."""
    replicas = group.set["spec"]["replicas"]
    names = [f"{group.name(ordinal)}.{group.service}" for ordinal in range(replicas)]
    made = group.volumes / "certs"
    cli.ensemble("certs", "--out", str(made), *names)
    secret = group.secret("ensemble-tls")
    secret.mkdir()
    for file in (made / "client").iterdir():
        (secret / file.name).write_bytes(file.read_bytes())
    for ordinal in range(replicas):
        group.start(ordinal, 10 + ordinal)
    for ordinal in range(replicas):
        group.ready(ordinal)
    # Clients use clear text during the first update, and TLS after it.
    updates = {("tls", "tls-optional"): [], ("tls",): ["--certs", str(secret)]}
    for components, certs in updates.items():
        group.apply(manifests.render(OVERLAY, *components))
        for ordinal in reversed(range(replicas)):
            group.stop(ordinal)
            group.start(ordinal, 20 + ordinal)
            group.ready(ordinal)
            # The names of the pods are unknown here, as with `kubectl port-forward`.
            for other in range(replicas):
                at = ["--endpoints", f"127.0.0.1:{group.port(other)}", *certs]
                put = ["put", f"{ordinal} {other}", "done"]
                cli.ensemble("raft", *at, "--timeout", str(PATIENCE), *put)
    return f"{len(updates)} updates of {replicas} pods"
