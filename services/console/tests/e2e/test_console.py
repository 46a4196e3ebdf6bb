"""Tests the console in its container."""

import http.client
import re

from support import console, topology
from support.privileges import assert_unprivileged
from support.wait import wait_until

NODES = {f"overlay/{process}" for process in topology.PROCESSES}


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
    assert session.wait_until_serving(len(NODES)) == NODES
    status, text = session.request("/")
    assert status == http.client.OK
    assert "<script" in text
    _, text = session.request("/metrics")
    assert "rpc_server_call_duration" in text
    status, _ = console.Session(session.port).request("/events")
    assert status == http.client.UNAUTHORIZED


def test_cluster_commands_suggest_compose_commands_that_work(overlay):
    session = console.log_in()
    for command in ["ps", "status", "logs", "start"]:
        _, error = session.request("/run", {"system": command, "words": []})
        [suggestion] = re.findall("`(docker .+?)`", error)
        topology.run(*suggestion.replace("SERVICE", console.SERVICE).split())


def test_container_is_unprivileged(overlay):
    assert_unprivileged(console.SERVICE, [("volume", "/secrets")])
