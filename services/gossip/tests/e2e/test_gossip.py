"""Checks the group in containers."""

import json

import cli
import system
from harness import check, expect, until

NODES = [f"gossip-{number}" for number in range(1, 7)]


@check("gossip: a text reaches all members")
def spreads() -> str:
    def everyone_hears() -> dict:
        spread = json.loads(cli.ensemble("gossip", "send", "hello", "--json"))
        expect(spread["reached"] == len(NODES), f"it reached {spread}")
        return spread

    with system.running("gossip", *NODES):
        spread = until("a text reaches all", everyone_hears)
    return f"in {spread['all_us'] / 1000:.1f} ms"
