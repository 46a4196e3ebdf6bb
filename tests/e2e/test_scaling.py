"""Checks that the pods of the hash ring scale and crash without losing keys."""

import pathlib

import pods
import ring
import rpc
from harness import check

OVERLAY = pathlib.Path("k8s/overlays/chord")
# The number of nodes with a copy of a key. All but one may fail at once.
COPIES = 3


@check("kubernetes: chord pods scale and crash under load without lost keys")
def live() -> str:
    return pods.alive(OVERLAY, lives)


def started(group: pods.Pods, ordinal: int) -> int:
    """Starts a pod, waits until it is ready, and returns its port."""
    group.start(ordinal, 10 + ordinal)
    return group.ready(ordinal)


def neighbours(at: dict[str, int], known: rpc.Schema) -> list[str]:
    """Adjacent nodes, as many as may fail at once."""

    def place(name: str) -> int:
        return rpc.call(known, at[name], f"{ring.NODE}/GetState").node.id

    return sorted(at, key=place)[1:COPIES]


def lives(group: pods.Pods) -> str:
    """Starts three pods, scales up, crashes neighbours, and scales down to two."""
    replicas, few, least = group.set["spec"]["replicas"], 3, 2
    at = {group.name(ordinal): started(group, ordinal) for ordinal in range(few)}
    known = rpc.schema(at[group.name(0)])
    load = ring.Load(at, known)
    with load:
        for ordinal in range(few, replicas):
            port = started(group, ordinal)
            load.at = {**load.at, group.name(ordinal): port}
        everybody = dict(load.at)
        grown = ring.mended(list(everybody.values()))
        load.goes_on()
        # The keys that these nodes share have one more copy.
        dying = neighbours(everybody, known)
        ordinals = [int(name.rpartition("-")[2]) for name in dying]
        load.at = {name: port for name, port in everybody.items() if name not in dying}
        group.crash(*ordinals)
        load.goes_on()
        for ordinal in ordinals:
            group.revive(ordinal)
        for ordinal in ordinals:
            everybody[group.name(ordinal)] = group.ready(ordinal)
        mended = ring.mended(list(everybody.values()))
        load.at = dict(everybody)
        for ordinal in reversed(range(least, replicas)):
            everybody.pop(group.name(ordinal))
            load.at = dict(everybody)
            group.stop(ordinal)
        ring.mended(list(everybody.values()))
        load.goes_on()
    return (
        f"{few} pods, {replicas} whole after {grown}, {' and '.join(dying)} crash, whole after "
        f"{mended}; {least} are left; {load.judge()}"
    )
