"""Tests the console in its container and in a pod."""

import http.client
import pathlib

import pytest

from support import console, topology
from support.privileges import assert_unprivileged
from support.wait import wait_until

NODES = {f"overlay/{process}" for process in topology.PROCESSES}


def wait_until_serving(session: console.Session, count: int) -> set[str]:
    """Waits until the console shows this many serving nodes, and returns their keys."""

    def serving() -> set[str]:
        nodes = session.nodes()
        keys = {key for key, node in nodes.items() if node["health"] == "serving" and node["view"]}
        assert len(keys) == count, {key: node["health"] for key, node in nodes.items()}
        return keys

    return wait_until(f"{count} nodes are serving", serving)


def test_request_creates_one_trace_with_spans_of_all_processes(overlay):
    session = console.log_in()

    def forward() -> str:
        response, trace_id = session.run("overlay forward hello")
        assert response["complete"], response
        return trace_id

    trace_id = wait_until("all processes respond", forward)

    def has_all_spans() -> bool:
        spans = session.call(f"/traces/{trace_id}")["spans"]
        assert len({span["service"] for span in spans}) >= 4
        assert len(spans) >= len(topology.PROCESSES)
        return True

    wait_until("the spans of all processes have arrived", has_all_spans)


def test_login_with_the_token_from_the_log_shows_all_processes(overlay):
    session = console.log_in()
    assert wait_until_serving(session, len(NODES)) == NODES
    status, text = session.request("/")
    assert status == http.client.OK
    assert "<script" in text
    _, text = session.request("/metrics")
    assert "rpc_server_call_duration" in text
    status, _ = console.Session(session.port).request("/events")
    assert status == http.client.UNAUTHORIZED


def test_container_is_unprivileged(overlay):
    assert_unprivileged(console.SERVICE, [("volume", "/secrets")])


@pytest.mark.kubernetes
def test_console_in_a_pod_finds_every_pod_behind_one_service(deploy):
    ring, count = deploy(pathlib.Path("k8s/overlays/chord")), 3
    for ordinal in range(count):
        ring.start(ordinal, 10 + ordinal)
    # The ring starts when all of its contacts run.
    for ordinal in range(count):
        ring.wait_until_ready(ordinal)
    pods = deploy(pathlib.Path("k8s/overlays/console"))
    pods.start(0, 30)
    session = console.Session(pods.wait_until_ready(0))
    session.call("/login", {"token": console.token_in(pods.logs(0))})
    wait_until_serving(session, count)
