"""Tests gossip in containers."""

import json

from support import cli
from support.wait import wait_until

NODES = [f"gossip-{number}" for number in range(1, 7)]


def test_rumor_reaches_all_members(running):
    def reaches_all() -> dict:
        spread = json.loads(cli.ensemble("gossip", "send", "hello", "--json"))
        assert spread["reached"] == len(NODES)
        return spread

    with running("gossip", *NODES):
        spread = wait_until("a rumor reaches all members", reaches_all)
    print(f"reached all members in {spread['all_us'] / 1000:.1f} ms")
