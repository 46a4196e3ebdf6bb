"""Runs services of one system during a check."""

import contextlib
import time
from collections.abc import Iterable

import topology
from harness import expect, removing, until


@contextlib.contextmanager
def running(system: str, *services: str):
    """Starts services, which must be healthy before the block and after it, and must then stop
    without an error. Removes them."""
    profile = ("--profile", system)

    def remove() -> None:
        topology.compose(*profile, "rm", "--stop", "--force", "--volumes", *services)

    with removing(remove):
        topology.compose(*profile, "up", "--detach", "--no-build", *services)
        until(f"{system} is healthy", lambda: topology.healthy(services))
        yield
        # A process that has just been restarted might not notice that it should stop.
        until(f"{system} is healthy again", lambda: topology.healthy(services))
        topology.compose(*profile, "stop", *services)
        topology.exited(services)


def end(system: str, services: Iterable[str]) -> str:
    """Stops and removes a whole system. Its services must end without an error, and nothing may be
    left. Returns how long they took to stop."""
    profile = ("--profile", system)
    started = time.monotonic()
    topology.compose(*profile, "stop")
    took = time.monotonic() - started
    topology.exited(services)
    topology.down(profile, "--volumes")
    left = topology.leftovers(system)
    expect(not left, f"left: {', '.join(left)}")
    return f"{took:.1f} s"


def port(system: str, service: str, index: int = 0) -> int:
    """A published port of a service."""
    services = topology.description("--profile", system)["services"]
    return int(services[service]["ports"][index]["published"])
