"""Checks the hash ring: it has the document's ids, and answers clients outside its network."""

import json
import re
import time

import rpc
import system
import topology
from confined import confined
from harness import check, expect, until
from ring import mended

PROFILE = ("--profile", "chord")
REGISTRAR = "chord-registry"
REGISTRY = "ensemble.chord.v1.RegistryService"
NODES = [f"chord-{number}" for number in range(1, 7)]
ALL = [REGISTRAR, *NODES]
# The ids of the document's nodes, in order of their start.
IDS = [24, 26, 2, 16, 31, 25]


def port(of: str) -> int:
    """The port of a service, which is published on loopback under the same number."""
    return system.port("chord", of)


def ask(of: str, path: str, **fields):
    """Calls a method of a service."""
    return rpc.call(rpc.schema(port(of)), port(of), path, **fields)


def registered() -> list[str]:
    """The addresses of the registered nodes, in order of registration."""
    return [each.address for each in ask(REGISTRAR, f"{REGISTRY}/GetChordInfo").nodes]


@check("chord: six nodes start one after another with the document's ids")
def up() -> str:
    started = time.monotonic()

    def has_started() -> bool:
        # Compose gives up if a node does not join within a few seconds, and goes on when repeated.
        topology.compose(*PROFILE, "up", "--detach", "--no-build")
        return topology.healthy(ALL)

    until("every container is healthy", has_started)
    took = time.monotonic() - started
    nodes = ask(REGISTRAR, f"{REGISTRY}/GetChordInfo").nodes
    expect([each.id for each in nodes] == IDS, f"registered are {nodes}")
    addresses = [f"{node}:{port(node)}" for node in NODES]
    expect([each.address for each in nodes] == addresses, f"registered are {nodes}")
    return f"after {took:.1f} s; settled {mended()} later"


@check("chord: the containers have no rights that they do not need")
def unprivileged() -> None:
    for each in ALL:
        confined(each, [])


@check("chord: every log line is JSON, except the document's own")
def logged() -> str:
    count = 0
    for each in ALL:
        role = topology.description(*PROFILE)["services"][each]["image"].partition("/")[2]
        for line in topology.logs(each):
            if re.fullmatch(r"assigned node_id=\d+, successor_id=\d+, predecessor_id=\d+", line):
                continue
            expect(json.loads(line).get("service") == role, f"{each} writes {line!r}")
            count += 1
    return f"{count} lines"


@check("chord: all nodes leave and stop cleanly, and nothing is left", phase="end")
def stops() -> str:
    last = NODES[-1]
    topology.compose(*PROFILE, "stop", last)
    rest = [f"{node}:{port(node)}" for node in NODES[:-1]]
    until(f"only {last} has left", lambda: registered() == rest)
    return f"the rest in {system.end('chord', ALL)}"
