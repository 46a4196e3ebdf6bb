"""Runs the queries of Grafana's dashboards on a Prometheus that scrapes real processes.
test_diagnosis.py checks the first dashboard with each system."""

import re
import subprocess

from support import cli, prometheus, topology
from support.prometheus import dashboard, fetch, series
from support.wait import TIMEOUT, wait_until

RAFT_NODES = {f"raft-{number}" for number in range(1, 6)}


def assert_shows_five_raft_nodes(url: str) -> None:
    assert dashboard(url, "ensemble")["Requests"].keys() >= RAFT_NODES
    shown = dashboard(url, "raft")
    for title, values in shown.items():
        assert len(values) == len(RAFT_NODES), title
    assert sum(shown["Raft: leader"].values()) == 1


def test_prometheus_scrapes_every_process_that_the_console_watches():
    nodes = topology.config()["services"]["console"]["environment"]["CONSOLE_NODES"]
    targets = set(re.findall(r'"([\w-]+:\d+)"', prometheus.CONFIG.read_text()))
    assert targets - {"collector:8889", "console:8080"} == set(re.findall(r"=([\w-]+:\d+)", nodes))


def test_every_query_of_the_dashboards_returns_data(docker, tmp_path):
    def ensemble(command: str) -> int:
        options = {"cwd": tmp_path, "capture_output": True, "timeout": TIMEOUT}
        return subprocess.run([cli.PROGRAM, *command.split()], **options).returncode

    def request_and_query() -> bool:
        assert ensemble("raft put city Kazan") == 0
        assert ensemble("tasks list") == 0
        # The master lacks this method, and UNIMPLEMENTED counts as an error of the server.
        assert ensemble("text --endpoints 127.0.0.1:50061 reverse abc") != 0
        assert_shows_five_raft_nodes(url)
        assert dashboard(url, "tasks")
        shown = dashboard(url, "ensemble")
        assert 0 < shown["Errors"]["tasks-master"] < shown["Requests"]["tasks-master"]
        return True

    with prometheus.running(tmp_path) as url, cli.up("raft", tmp_path):
        assert ensemble("up tasks --detach") == 0
        wait_until("the dashboards show the requests", request_and_query, interval=1)


def test_collector_profile_shows_raft_with_the_public_images(public_images, containers):
    options = [*topology.file("raft"), "--env-file", "docker/collector.env"]
    topology.compose(*options, "build", "collector", "prometheus", "grafana")
    topology.compose(*options, "up", "--detach", "--no-build")
    grafana = "http://127.0.0.1:3000"
    # Through Grafana, without a login, which also tests its data sources.
    url, jaeger = (f"{grafana}/api/datasources/proxy/uid/{uid}" for uid in ("prometheus", "jaeger"))

    def shows_raft() -> bool:
        assert fetch(f"{grafana}/api/dashboards/uid/ensemble")["dashboard"]["panels"]
        assert_shows_five_raft_nodes(url)
        pushed = series(url, 'etcd_server_is_leader{via="collector"}', "{{instance}}")
        assert pushed.keys() == RAFT_NODES
        assert sum(pushed.values()) == 1
        traces = fetch(f"{jaeger}/api/traces", service="raft-node")["data"]
        assert any(len(trace["processes"]) >= len(RAFT_NODES) for trace in traces)
        assert any("ResourceLog" in line for line in topology.logs("collector"))
        return True

    wait_until("Grafana, Jaeger and the collector show Raft", shows_raft, interval=1)
