"""Runs the queries of the Grafana dashboard on a Prometheus that scrapes real processes."""

import json
import math
import re
import subprocess
import urllib.parse
import urllib.request

from support import cli, programs, topology
from support.topology import ROOT
from support.wait import TIMEOUT, wait_until

CONFIG = (ROOT / "docker/prometheus.yaml").read_text()
PANELS = json.loads((ROOT / "docker/grafana/dashboards/ensemble.json").read_text())["panels"]


def series(address: str, target: dict) -> dict[str, float]:
    """The current values of a panel's query, by the legend that Grafana would show."""
    query = urllib.parse.urlencode({"query": target["expr"].replace("$__rate_interval", "1m")})
    with urllib.request.urlopen(f"http://{address}/api/v1/query?{query}", timeout=TIMEOUT) as body:
        results = json.load(body)["data"]["result"]
    legend = target["legendFormat"].replace("{{", "{").replace("}}", "}")
    values = {legend.format(**it["metric"]): float(it["value"][1]) for it in results}
    return {name: value for name, value in values.items() if not math.isnan(value)}


def assert_shows_the_requests(address: str) -> None:
    shown = {}
    for panel in PANELS:
        for target in panel["targets"]:
            values = series(address, target)
            assert values, f"{panel['title']}: no data for {target['expr']}"
            shown.setdefault(panel["title"], {}).update(values)
    calls, errors = shown["Calls per role"], shown["Errors per role"]
    assert calls["raft-node"] > 0
    assert 0 < errors["task-master"] < calls["task-master"]
    assert len(shown["Raft: lag"]) == 5
    assert sum(shown["Raft: leader"].values()) == 1


def test_prometheus_scrapes_every_process_that_the_console_watches():
    nodes = topology.config()["services"]["console"]["environment"]["CONSOLE_NODES"]
    targets = set(re.findall(r'"([\w-]+:\d+)"', CONFIG)) - {"collector:8889"}
    assert targets == set(re.findall(r"=([\w-]+:\d+)", nodes))


def test_every_query_of_the_dashboard_returns_data(docker, tmp_path):
    # Local processes have the ports of the containers.
    (tmp_path / "prometheus.yml").write_text(re.sub(r'"[\w-]+:(?=\d)', '"127.0.0.1:', CONFIG))
    address = f"127.0.0.1:{programs.free_port()}"
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    prometheus = [programs.find("prometheus"), *options, f"--web.listen-address={address}"]

    def ensemble(command: str) -> int:
        options = {"cwd": tmp_path, "capture_output": True, "timeout": TIMEOUT}
        return subprocess.run([cli.PROGRAM, *command.split()], **options).returncode

    def request_and_query() -> bool:
        assert ensemble("raft put city Kazan") == 0
        assert ensemble("tasks list") == 0
        assert ensemble("tasks cancel 999") != 0
        assert_shows_the_requests(address)
        return True

    with programs.Process(tmp_path / "prometheus.log", *prometheus), cli.up("raft", tmp_path):
        assert ensemble("up tasks --detach") == 0
        wait_until("the dashboard shows the requests", request_and_query, interval=1)
