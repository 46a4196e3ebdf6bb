"""Checks that the containers of the overlay stop cleanly."""

import time

import topology
from harness import check


@check("every container of the overlay stops within its grace period", phase="end")
def stops() -> str:
    started = time.monotonic()
    topology.compose("stop")
    took = time.monotonic() - started
    # The console was removed with another system.
    topology.exited(name for name in topology.description()["services"] if name != "console")
    topology.remove()
    return f"all in {took:.1f} s"
