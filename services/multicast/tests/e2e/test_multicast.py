"""Tests totally ordered multicast in containers."""

import json

from support import cli, system, topology
from support.wait import TIMEOUT, wait_until

NODES = [f"multicast-{number}" for number in range(1, 6)]


def delivered(node: str, count: int) -> list[str]:
    """The texts of the latest messages that a node has delivered."""
    options = ("--endpoints", f"127.0.0.1:{system.port('multicast', node)}", "--json")
    output = cli.ensemble("multicast", *options, "watch", "--latest", "99", "--count", str(count))
    messages = [json.loads(line) for line in output.splitlines()]
    return [message["text"] for message in messages if "text" in message]


def test_crashed_node_delivers_the_same_messages_as_the_others(running):
    send = ("multicast", "--timeout", str(TIMEOUT), "send")
    with running("multicast", *NODES):
        cli.ensemble(*send, "one")
        topology.kill(topology.pid(NODES[0]))
        cli.ensemble(*send, "two")
        wait_until("all nodes are members again", lambda: topology.healthy(NODES))
        for node in NODES:
            assert delivered(node, 2) == ["one", "two"], node
