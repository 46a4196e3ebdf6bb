"""Checks the ordered chat in containers."""

import json

import cli
import system
import topology
from harness import PATIENCE, check, expect, until

NODES = [f"multicast-{number}" for number in range(1, 6)]


def texts(port: int, count: int) -> list[str]:
    """The latest messages that a node has delivered."""
    node = ("--endpoints", f"127.0.0.1:{port}", "--json")
    printed = cli.ensemble("multicast", *node, "watch", "--latest", "99", "--count", str(count))
    messages = [json.loads(line) for line in printed.splitlines()]
    return [it["text"] for it in messages if "text" in it]


@check("multicast: a node that crashed delivers the same as the others")
def one_order() -> None:
    send = ("multicast", "--timeout", str(PATIENCE), "send")
    with system.running("multicast", *NODES):
        cli.ensemble(*send, "one")
        topology.kill(topology.pid(NODES[0]))
        cli.ensemble(*send, "two")
        until("all are members again", lambda: topology.healthy(NODES))
        for name in NODES:
            delivered = texts(system.port("multicast", name), 2)
            expect(delivered == ["one", "two"], f"{name} delivers {delivered}")
