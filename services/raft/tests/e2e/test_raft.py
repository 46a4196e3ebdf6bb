"""Tests the replicated store in containers, under partitions, crashes and `docker compose down`."""

import contextlib
import time

import pytest

from support import cli, rpc, system, topology
from support.load import Background
from support.privileges import assert_unprivileged
from support.wait import wait_until

STORE = "etcdserverpb.KV"
FILE = topology.file("raft")
NODES = [f"raft-{number}" for number in range(1, 6)]
# The output of a fault test that has passed.
PASSED = "raft passed:"


def port(node: str) -> int:
    """The port of a node, which is published on loopback."""
    return system.port("raft", node)


def leader() -> str:
    """The node that a majority follows."""
    return f"raft-{cli.ensemble('raft', 'leader').strip()}"


def wait_until_ready() -> None:
    """Waits until every node knows a leader."""
    wait_until("every node is ready", lambda: topology.healthy(NODES))


def start() -> None:
    """Starts all nodes, with fault injection for `ensemble test`."""
    topology.compose(*FILE, "up", "--detach", "--no-build", ENSEMBLE_FAULTS="on")
    wait_until_ready()


def contents(node: str) -> dict[bytes, tuple[bytes, int]]:
    """The value and the revision of each key that cannot expire, as a node returns them."""
    address, everything = port(node), {"key": b"\0", "range_end": b"\0"}
    response = wait_until(
        f"{node} responds",
        lambda: rpc.call(rpc.schema(address), address, f"{STORE}/Range", **everything),
    )
    return {it.key: (it.value, it.mod_revision) for it in response.kvs if not it.lease}


def network_address(node: str) -> str:
    """The address of a node's container."""
    networks = topology.inspect(node)["NetworkSettings"]["Networks"]
    return networks[topology.network("default")]["IPAddress"]


@contextlib.contextmanager
def partition(minority: list[str]):
    """Drops all packets between these nodes and the others during a `with` block."""
    others = [network_address(node) for node in NODES if node not in minority]
    rules = "*filter\n"
    for address in others:
        rules += f"-A INPUT -s {address} -j DROP\n-A OUTPUT -d {address} -j DROP\n"
    namespaces = [["nsenter", "-t", str(topology.pid(node)), "-n"] for node in minority]
    try:
        for enter in namespaces:
            topology.run(*enter, "iptables-restore", "--noflush", stdin=f"{rules}COMMIT\n")
        yield
    finally:
        for enter in namespaces:
            topology.run(*enter, "iptables", "-F")


@pytest.fixture(scope="module")
def cluster(module_containers) -> None:
    """Runs five nodes."""
    start()


def test_five_nodes_elect_a_leader(cluster):
    assert leader() in NODES
    command = f"docker compose -p {topology.PROJECT} ps"
    advice = cli.ensemble("ps")
    assert f"under Docker Compose; use `{command}`" in advice
    assert "raft-1" in topology.run(*command.split())
    # Without this type, grpcurl prints the details of an error as base64.
    assert rpc.schema(port(NODES[0])).pool.FindMessageTypeByName("google.rpc.ErrorInfo")


def test_profile_uses_only_the_default_network():
    assert list(topology.config(*FILE)["networks"]) == ["default"]


@pytest.mark.parametrize("node", NODES)
def test_container_is_unprivileged(cluster, node):
    assert_unprivileged(node, [("volume", "/data")])


def assert_leader_is_replaced(followers: int) -> None:
    """Cuts off the leader and this many followers, which must then be alive but not ready."""
    old = wait_until("there is a leader", leader)
    minority = [old, *[node for node in NODES if node != old][:followers]]
    with partition(minority):
        started = time.monotonic()
        wait_until("another node leads", lambda: leader() not in minority)
        print(f"another leader after {time.monotonic() - started:.1f} s")
        for node in minority:
            wait_until(f"{node} is not ready", lambda it=node: not rpc.is_serving(port(it), STORE))
            assert rpc.is_serving(port(node), ""), f"{node} is not alive"
    wait_until_ready()


def test_leader_in_a_minority_is_replaced(cluster):
    assert_leader_is_replaced(followers=1)


def test_isolated_leader_is_replaced_without_wrong_responses(cluster):
    reports = []
    fault_test = ("test", "raft", "--running", "--without-faults", "--for", "30s")
    with Background(lambda: reports.append(cli.ensemble(*fault_test))):
        # The test removes one member at a time, and four voters tolerate only one fault.
        assert_leader_is_replaced(followers=0)
    assert any(PASSED in report for report in reports), reports


def test_keys_survive_compose_down_and_up(cluster):
    wait_until("a key is set", lambda: cli.ensemble("raft", "put", "color", "blue"))
    before = contents(NODES[0])
    assert b"color" in before
    topology.down(FILE)
    assert [each for each in topology.leftovers("raft") if not each.startswith("volume")] == []
    start()
    for node in NODES:
        assert contents(node) == before, node


def test_fault_test_passes_while_containers_are_killed_paused_and_partitioned(cluster):
    faults = ["--faults", "kill,power-loss,pause,partition"]
    assert PASSED in cli.ensemble("test", "raft", "--running", *faults)
    wait_until_ready()
    assert cli.ensemble("raft", "member", "list").count("voter") == len(NODES)


# This test is the last one, because it removes the cluster.
def test_nodes_stop_cleanly_and_compose_down_leaves_nothing(cluster):
    system.assert_shuts_down_cleanly("raft", NODES)


def test_printed_compose_file_runs_seven_nodes_in_any_directory(containers, tmp_path):
    file = tmp_path / "raft-7.yaml"
    file.write_text(cli.ensemble("config", "raft", "--nodes", "7"))
    compose = ["docker", "compose", "--file", str(file)]
    try:
        topology.run(*compose, "up", "--detach", "--wait")
        wait_until("a key is set", lambda: cli.ensemble("raft", "put", "color", "blue"))
        assert cli.ensemble("raft", "member", "list").count("voter") == 7
    finally:
        topology.run(*compose, "down", "--volumes")
