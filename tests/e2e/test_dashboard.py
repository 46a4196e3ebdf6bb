"""Runs the queries of the Grafana dashboard on a Prometheus that scrapes real processes."""

import json
import math
import re
import subprocess
import urllib.parse
import urllib.request

import pytest

from support import cli, programs, topology
from support.topology import ROOT
from support.wait import TIMEOUT, wait_until

CONFIG = (ROOT / "docker/prometheus.yaml").read_text()
PANELS = json.loads((ROOT / "docker/grafana/dashboards/ensemble.json").read_text())["panels"]
RAFT_NODES = {f"raft-{number}" for number in range(1, 6)}
# The role that clients talk to, in the systems whose roles also send requests to each other.
CLIENT_ROLES = {"broker": "broker", "chord": "chord-node", "pipeline": "pipeline-source"}


def fetch(url: str, **parameters: str) -> dict:
    with urllib.request.urlopen(
        f"{url}?{urllib.parse.urlencode(parameters)}", timeout=TIMEOUT
    ) as body:
        return json.load(body)


def series(prometheus: str, expression: str, legend: str) -> dict[str, float]:
    """The current values of a query, by the legend that Grafana would show."""
    query = expression.replace("$__rate_interval", "1m")
    results = fetch(f"{prometheus}/api/v1/query", query=query)["data"]["result"]
    legend = legend.replace("{{", "{").replace("}}", "}")
    values = {legend.format(**each["metric"]): float(each["value"][1]) for each in results}
    assert len(values) == len(results), f"several series have the same legend: {results}"
    return {name: value for name, value in values.items() if not math.isnan(value)}


def dashboard(prometheus: str, *topics: str) -> dict[str, dict[str, float]]:
    """The values of the panels with one of these words in their title. Every query needs data."""
    shown: dict[str, dict[str, float]] = {}
    for panel in PANELS:
        if topics and not any(topic in panel["title"] for topic in topics):
            continue
        for target in panel["targets"]:
            values = series(prometheus, target["expr"], target["legendFormat"])
            assert values, f"{panel['title']}: no data for {target['expr']}"
            shown.setdefault(panel["title"], {}).update(values)
    return shown


def assert_shows_five_raft_nodes(shown: dict[str, dict[str, float]]) -> None:
    assert shown["Requests per role"]["raft-node"] > 0
    for title in ("Raft: term", "Raft: leader", "Raft: lag"):
        assert len(shown[title]) == len(RAFT_NODES), title
    assert sum(shown["Raft: leader"].values()) == 1


@pytest.fixture
def prometheus(docker, tmp_path):
    """The URL of a new Prometheus, which scrapes local processes at the ports of the containers."""
    (tmp_path / "prometheus.yml").write_text(re.sub(r'"[\w-]+:(?=\d)', '"127.0.0.1:', CONFIG))
    address = f"127.0.0.1:{programs.free_port()}"
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    command = [programs.find("prometheus"), *options, f"--web.listen-address={address}"]
    with programs.Process(tmp_path / "prometheus.log", *command):
        yield f"http://{address}"


def test_prometheus_scrapes_every_process_that_the_console_watches():
    nodes = topology.config()["services"]["console"]["environment"]["CONSOLE_NODES"]
    targets = set(re.findall(r'"([\w-]+:\d+)"', CONFIG)) - {"collector:8889"}
    assert targets == set(re.findall(r"=([\w-]+:\d+)", nodes))


def test_every_query_of_the_dashboard_returns_data(prometheus, tmp_path):
    def ensemble(command: str) -> int:
        options = {"cwd": tmp_path, "capture_output": True, "timeout": TIMEOUT}
        return subprocess.run([cli.PROGRAM, *command.split()], **options).returncode

    def request_and_query() -> bool:
        assert ensemble("raft put city Kazan") == 0
        assert ensemble("tasks list") == 0
        # The master lacks this method, and UNIMPLEMENTED counts as an error of the server.
        assert ensemble("text --endpoints 127.0.0.1:50061 reverse abc") != 0
        shown = dashboard(prometheus)
        assert_shows_five_raft_nodes(shown)
        requests, errors = shown["Requests per role"], shown["Errors per role"]
        assert 0 < errors["task-master"] < requests["task-master"]
        return True

    with cli.up("raft", tmp_path):
        assert ensemble("up tasks --detach") == 0
        wait_until("the dashboard shows the requests", request_and_query, interval=1)
        # `target_info` has the resource attributes, by which a collector tells the nodes apart.
        nodes = series(prometheus, 'target_info{job="raft"}', "{{service_instance_id}}")
        assert nodes.keys() == RAFT_NODES


@pytest.mark.parametrize("system", topology.SYSTEMS)
def test_dashboard_shows_the_traffic_of_the_console(prometheus, tmp_path, monkeypatch, system):
    services = topology.config("--env-file", "docker/collector.env")["services"]
    monkeypatch.setenv("CONSOLE_TRAFFIC", services["console"]["environment"]["CONSOLE_TRAFFIC"])

    def shows_rate_errors_and_duration() -> bool:
        shown = dashboard(prometheus, "per role")
        busy = [role for role, rate in shown["Requests per role"].items() if rate > 0]
        assert busy
        assert system not in CLIENT_ROLES or CLIENT_ROLES[system] in busy, shown
        assert shown["Errors per role"].keys() >= set(busy)
        assert any(shown["Duration per role"].get(f"{role} p99", 0) > 0 for role in busy)
        return True

    with cli.up(system, tmp_path):
        wait_until(f"the dashboard shows {system}", shows_rate_errors_and_duration, interval=1)


def test_collector_profile_shows_raft_with_the_public_images(public_images, containers):
    options = [*topology.file("raft"), "--env-file", "docker/collector.env"]
    topology.compose(*options, "build", "collector", "prometheus", "grafana")
    topology.compose(*options, "up", "--detach", "--no-build")
    grafana, jaeger = "http://127.0.0.1:3000", "http://127.0.0.1:16686"
    # Through Grafana, without a login, which also tests its data source.
    prometheus = f"{grafana}/api/datasources/proxy/uid/prometheus"

    def shows_raft() -> bool:
        assert fetch(f"{grafana}/api/dashboards/uid/ensemble")["dashboard"]["panels"]
        assert_shows_five_raft_nodes(dashboard(prometheus, "per role", "Raft"))
        pushed = series(prometheus, 'etcd_server_is_leader{via="collector"}', "{{instance}}")
        assert pushed.keys() == RAFT_NODES
        assert sum(pushed.values()) == 1
        traces = fetch(f"{jaeger}/api/traces", service="raft-node")["data"]
        assert any(len(trace["processes"]) >= len(RAFT_NODES) for trace in traces)
        assert any("ResourceLog" in line for line in topology.logs("collector"))
        return True

    wait_until("Grafana, Jaeger and the collector show Raft", shows_raft, interval=1)
