"""Tests the hash ring in containers, against the Lab 5 spec (docs/origin.md)."""

import json
import re

import pytest

from support import cli, rpc, system, topology
from support.privileges import assert_unprivileged
from support.wait import TIMEOUT, wait_until

FILE = topology.file("chord")
REGISTRY = "chord-registry"
NODES = [f"chord-{number}" for number in range(1, 7)]
ALL = [REGISTRY, *NODES]
# The ids that Lab 5 gives the nodes, in order of their start.
IDS = [24, 26, 2, 16, 31, 25]
# The only log line that is not JSON. Lab 5 requires it.
COMPAT_LINE = re.compile(r"assigned node_id=\d+, successor_id=\d+, predecessor_id=\d+")

pytestmark = pytest.mark.usefixtures("cluster")


def address(node: str) -> str:
    """The address of a node. Its port is published on loopback under the same number."""
    return f"{node}:{system.port('chord', node)}"


def registered() -> list:
    """The registered nodes, in order of registration."""
    port = system.port("chord", REGISTRY)
    return rpc.call(rpc.schema(port), port, "ensemble.chord.v1.RegistryService/GetChordInfo").nodes


@pytest.fixture(scope="module")
def cluster(module_containers) -> None:
    """Runs the registry and a stable ring of six nodes."""
    topology.compose(*FILE, "up", "--detach", "--no-build")
    wait_until("every container is healthy", lambda: topology.healthy(ALL))
    cli.ensemble("chord", "check", "--strict", "--within", str(TIMEOUT))


def test_nodes_register_in_order_with_the_ids_from_lab_5():
    nodes = registered()
    assert [node.id for node in nodes] == IDS
    assert [node.address for node in nodes] == [address(node) for node in NODES]


@pytest.mark.parametrize("service", ALL)
def test_container_is_unprivileged(service):
    assert_unprivileged(service, [("volume", "/data")])


@pytest.mark.parametrize("service", ALL)
def test_log_lines_are_json_except_the_compat_line(service):
    role = REGISTRY if service == REGISTRY else "chord-node"
    for line in topology.logs(service):
        if not COMPAT_LINE.fullmatch(line):
            assert json.loads(line).get("service") == role, line


# This test is the last one, because it removes the cluster.
def test_stopped_nodes_leave_the_ring_and_compose_down_leaves_nothing():
    *others, last = NODES
    topology.compose(*FILE, "stop", last)
    expected = [address(node) for node in others]
    wait_until(f"only {last} has left", lambda: [it.address for it in registered()] == expected)
    system.assert_shuts_down_cleanly("chord", ALL)
