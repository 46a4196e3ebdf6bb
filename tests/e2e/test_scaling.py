"""Tests that the pods of the hash ring scale and crash without losing keys."""

import pathlib

import pytest

from support import ring, rpc
from support.pods import Pods

OVERLAY = pathlib.Path("k8s/overlays/chord")
# The number of copies of an acknowledged write. All but one of them may fail at once.
REPLICATION_FACTOR = 3

pytestmark = pytest.mark.kubernetes


def start(pods: Pods, ordinal: int) -> int:
    """Starts a pod, waits until it is ready, and returns its port."""
    pods.start(ordinal, 10 + ordinal)
    return pods.wait_until_ready(ordinal)


def neighbours(ports: dict[str, int], schema: rpc.Schema) -> list[str]:
    """Adjacent nodes, as many as may fail at once."""

    def position(name: str) -> int:
        return rpc.call(schema, ports[name], f"{ring.NODE}/GetState").node.id

    return sorted(ports, key=position)[1:REPLICATION_FACTOR]


def test_chord_pods_scale_and_crash_under_load_without_losing_keys(deploy):
    pods = deploy(OVERLAY)
    initial, replicas, final = 3, pods.workload["spec"]["replicas"], 2
    # The ring starts when all of its contacts run.
    for ordinal in range(initial):
        pods.start(ordinal, 10 + ordinal)
    ports = {pods.name(ordinal): pods.wait_until_ready(ordinal) for ordinal in range(initial)}
    schema = rpc.schema(ports[pods.name(0)])
    with ring.Load(dict(ports), schema) as load:
        load.wait_for_writes()
        # Scale up.
        for ordinal in range(initial, replicas):
            ports[pods.name(ordinal)] = start(pods, ordinal)
            load.ports = dict(ports)
        ring.wait_until_stable(ports.values())
        load.wait_for_writes()
        # Crash neighbours. Three nodes of each group remain.
        victims = neighbours(ports, schema)
        ordinals = [int(name.rpartition("-")[2]) for name in victims]
        load.ports = {name: port for name, port in ports.items() if name not in victims}
        pods.crash(*ordinals)
        load.wait_for_writes()
        for ordinal in ordinals:
            pods.restart(ordinal)
        for ordinal in ordinals:
            ports[pods.name(ordinal)] = pods.wait_until_ready(ordinal)
        ring.wait_until_stable(ports.values())
        # Scale down.
        for ordinal in reversed(range(final, replicas)):
            ports.pop(pods.name(ordinal))
            load.ports = dict(ports)
            pods.stop(ordinal)
        ring.wait_until_stable(ports.values())
        load.wait_for_writes()
    print(f"{len(load.saved)} writes acknowledged, {len(load.errors)} failed")
    assert load.lost_keys() == set()
