"""Checks the token ring in containers."""

import cli
import system
import topology
from harness import PATIENCE, check, expect

NODES = tuple(f"tokenring-{number}" for number in range(1, 6))


def lock() -> int:
    """Takes the lock for a moment, and returns its fencing number."""
    command = ("--timeout", str(PATIENCE), "lock", "--", "sh", "-c", "echo $ENSEMBLE_FENCE")
    return int(cli.ensemble("tokenring", *command))


@check("tokenring: fencing numbers grow when all containers restart")
def survives() -> None:
    with system.running("tokenring", *NODES):
        before = lock()
        topology.compose("--profile", "tokenring", "restart", *NODES)
        after = lock()
        expect(before < after, f"{after} follows {before}")
