"""Tests that the containers of the default profile stop cleanly."""

from support import topology


def test_compose_stop_ends_every_container_within_its_grace_period(overlay):
    topology.compose("stop")
    topology.assert_exited_cleanly(topology.config()["services"])
