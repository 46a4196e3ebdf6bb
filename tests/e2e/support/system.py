"""Starts and stops the services of one system."""

import contextlib
from collections.abc import Iterable

from support import topology
from support.wait import wait_until


@contextlib.contextmanager
def running(system: str, *services: str):
    """Runs services during a `with` block. They must be healthy before and after it, and must then
    stop cleanly. After a failure they remain for their logs, until the fixture removes them."""
    file = topology.file(system)
    topology.compose(*file, "up", "--detach", "--no-build", *services)
    wait_until(f"{system} is healthy", lambda: topology.healthy(services))
    yield
    # A process that has just been restarted might miss the signal to stop.
    wait_until(f"{system} is healthy again", lambda: topology.healthy(services))
    topology.compose(*file, "stop", *services)
    topology.assert_exited_cleanly(services)
    topology.compose(*file, "rm", "--force", "--volumes", *services)


def assert_shuts_down_cleanly(system: str, services: Iterable[str]) -> None:
    """Stops and removes a whole system. Its services must exit with 0, and nothing may be left."""
    file = topology.file(system)
    topology.compose(*file, "stop")
    topology.assert_exited_cleanly(services)
    topology.down(file, "--volumes")
    assert topology.leftovers(system) == []


def port(system: str, service: str, index: int = 0) -> int:
    """A published port of a service."""
    services = topology.config(*topology.file(system))["services"]
    return int(services[service]["ports"][index]["published"])
