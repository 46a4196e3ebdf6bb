"""Tests the token ring in containers."""

from support import cli, topology
from support.wait import TIMEOUT

NODES = [f"tokenring-{number}" for number in range(1, 6)]


def lock() -> int:
    """Acquires and releases the lock, and returns its fencing token."""
    command = ("--timeout", str(TIMEOUT), "lock", "--", "sh", "-c", "echo $ENSEMBLE_FENCE")
    return int(cli.ensemble("tokenring", *command))


def test_fencing_token_grows_after_all_containers_restart(running):
    with running("tokenring", *NODES):
        before = lock()
        topology.compose(*topology.file("tokenring"), "restart", *NODES)
        assert lock() > before
