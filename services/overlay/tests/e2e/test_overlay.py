"""Tests the overlay in containers: its network, its telemetry, and its recovery from faults."""

import time
import urllib.request

import grpc
import pytest

from support import rotel, rpc, topology
from support.load import Background
from support.privileges import assert_unprivileged
from support.wait import wait_until

# The complete response of process A, as the original spec (docs/origin.md) defines it.
COMPLETE = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed"


def call_leader(path: str, **fields):
    """Calls a method of process A."""
    port = topology.port("A")
    return rpc.call(rpc.schema(port), port, path, **fields)


def forward() -> str:
    """Sends a request to the compat service, and returns the result."""
    return call_leader("OverlayNode/Forward", payload="hello").result


def wait_until_complete() -> None:
    """Waits for a response from all six processes."""

    def is_complete() -> bool:
        assert forward() == COMPLETE
        return True

    wait_until("all six processes respond", is_complete)


def wait_until_missing(process: str) -> None:
    """Waits for a response that reports this process as missing. Others may be missing too."""

    def is_missing() -> bool:
        response = call_leader("ensemble.overlay.v1.OverlayService/Forward", payload=b"hello")
        assert process in {each.process_id for each in response.missing}
        assert process not in {visit.process_id for visit in response.visits}
        return True

    wait_until(f"a response reports that {process} is missing", is_missing)


class Load(Background):
    """A client that sends one request after another to A, and records the time of each error."""

    def __init__(self):
        super().__init__(self.run)
        self.responses = 0
        self.errors: list[tuple[float, str]] = []

    def run(self) -> None:
        while not self.done.wait(0.01):
            try:
                forward()
                self.responses += 1
            except grpc.RpcError as error:
                self.errors.append((time.monotonic(), f"{error.code()}: {error.details()}"))


@pytest.mark.smoke
def test_compose_up_starts_healthy_containers(overlay):
    assert topology.healthy(topology.config()["services"])


@pytest.mark.smoke
@pytest.mark.parametrize(("host", "process"), [("host-1", "A"), ("host-2", "C")])
def test_host_has_its_address_and_this_machine_has_no_route_to_it(overlay, host, process):
    address, _ = topology.addresses()[process]
    enter = ["nsenter", "-t", str(topology.pid(host)), "-n"]
    assert f"{address}/" in topology.run(*enter, "ip", "address")
    assert " dev br-" not in topology.run("ip", "route", "show", "table", "all", "match", address)


@pytest.mark.smoke
@pytest.mark.parametrize("process", topology.PROCESSES)
def test_process_is_unprivileged(overlay, process):
    assert_unprivileged(topology.service_of(process), [])


@pytest.mark.parametrize("host", ["host-1", "host-2"])
def test_host_is_unprivileged(overlay, host):
    assert_unprivileged(host, [])


@pytest.mark.parametrize("process", topology.PROCESSES)
def test_promtool_accepts_the_metrics(overlay, process):
    url = f"http://127.0.0.1:{topology.port(process)}/metrics"
    with urllib.request.urlopen(url, timeout=rpc.TIMEOUT) as response:
        text = response.read().decode()
    assert any(not line.startswith("#") for line in text.splitlines()), "there are no metrics"
    topology.run("target/tools/bin/promtool", "check", "metrics", stdin=text)


def test_collector_receives_the_traces_metrics_and_logs_of_all_processes(overlay):
    def has_received() -> bool:
        # Earlier requests may have finished before the collector started.
        forward()
        lines = topology.logs("collector")
        services = {topology.service_of(process) for process in topology.PROCESSES}
        assert {span.service for span in rotel.spans(lines)} >= services
        for kind in "Metric", "LogRecord":
            resources = [resource for resource, _, _ in rotel.records(lines, kind)]
            assert {resource["service.instance.id"] for resource in resources} >= services, kind
        return True

    wait_until("the collector receives all three signals", has_received, interval=0.5)


def test_collector_profile_receives_exports_and_publishes_only_on_loopback():
    services = topology.config("--env-file", "docker/collector.env")["services"]
    assert {"collector", "jaeger", "prometheus"} <= services.keys()
    for name, service in services.items():
        for port in service.get("ports", []):
            assert port.get("host_ip") == "127.0.0.1", name
    endpoint = services["overlay-a"]["environment"]["OTEL_EXPORTER_OTLP_ENDPOINT"]
    assert endpoint == "http://collector:4317"


def test_disconnected_host_is_reported_as_missing_until_it_reconnects(overlay):
    wait_until_complete()
    restarts = topology.inspect("overlay-e")["RestartCount"]
    topology.disconnect_host("host-2")
    try:
        wait_until_missing("E")
        wait_until(
            "E detects that its address is gone, and restarts",
            lambda: topology.inspect("overlay-e")["RestartCount"] > restarts,
        )
        wait_until_missing("E")
    finally:
        topology.reconnect_host("host-2")
    wait_until_complete()


def test_processes_recover_after_their_host_loses_its_network_namespace(overlay):
    before = topology.pid("host-2")
    topology.kill(before)
    wait_until("Docker restarts the host", lambda: topology.pid("host-2") != before)
    wait_until_complete()


def test_compose_up_brings_back_a_killed_host_with_its_processes(overlay):
    topology.compose("kill", "host-2")
    wait_until_missing("E")
    # Without --no-recreate, the fixture's settings would be replaced.
    topology.compose("up", "--detach", "--no-build", "--no-recreate")
    wait_until_complete()


def test_compose_restart_brings_back_the_hosts_with_their_processes(overlay):
    services = [topology.service_of(process) for process in "ABCDEF"]
    topology.compose("restart", "host-1", "host-2", *services)
    wait_until_complete()


def test_rolling_restart_under_load_fails_no_request_except_at_the_leader(overlay):
    # Also loads the types, which the leader cannot describe while it restarts.
    wait_until_complete()
    with Load() as load:
        for process in "FEDCBA":
            service = topology.service_of(process)
            started, responses, pid = time.monotonic(), load.responses, topology.pid(service)
            topology.run("docker", "restart", topology.container(service))
            assert topology.pid(service) != pid, f"{service} was not restarted"
            wait_until_complete()
            # The client sends continuously, so one of its requests overlapped the restart.
            wait_until("the client gets responses", lambda it=responses: load.responses > it + 1)
            errors = [error for at, error in load.errors if at > started]
            assert process == "A" or not errors, f"while {process} restarts"
    print(f"{load.responses} responses, {len(load.errors)} errors while A restarted")
