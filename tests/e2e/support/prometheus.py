"""Runs a real Prometheus with our configuration, and queries it as Grafana would."""

import contextlib
import json
import math
import pathlib
import re
import time
import urllib.parse
import urllib.request

from support import programs
from support.topology import ROOT
from support.wait import TIMEOUT

CONFIG = ROOT / "docker/prometheus.yaml"
RULES = ROOT / "docker/alerts.yaml"


@contextlib.contextmanager
def running(directory: pathlib.Path, speedup: int = 1, hosts: dict[str, str] | None = None):
    """Yields the URL of a Prometheus that scrapes processes at their default ports. `hosts` has the
    address of each container, if the processes aren't local. All durations in the configuration and
    the rules are divided by `speedup`, down to one second."""

    def locate(target: re.Match) -> str:
        # The system of any other container isn't running, and nothing listens on port 1.
        address = hosts.get(target[1]) if hosts else "127.0.0.1"
        return f'"{address}:{target[2]}"' if address else '"127.0.0.1:1"'

    def shorten(duration: re.Match) -> str:
        seconds = int(duration[1]) * {"s": 1, "m": 60, "h": 3600}[duration[2]]
        return f"{math.ceil(seconds / speedup)}s"

    for file in CONFIG, RULES:
        text = re.sub(r'"([\w-]+):(\d+)"', locate, file.read_text())
        (directory / file.name).write_text(re.sub(r"\b(\d+)([smh])\b", shorten, text))
    address = f"127.0.0.1:{programs.free_port()}"
    options = [f"--config.file={CONFIG.name}", "--storage.tsdb.path=data"]
    command = [programs.find("prometheus"), *options, f"--web.listen-address={address}"]
    with programs.Process(directory / "prometheus.log", *command):
        yield f"http://{address}"


def fetch(url: str, **parameters: str) -> dict:
    """The JSON response to a GET request."""
    query = urllib.parse.urlencode(parameters)
    with urllib.request.urlopen(f"{url}?{query}", timeout=TIMEOUT) as body:
        return json.load(body)


def select(url: str, query: str) -> list[dict[str, str]]:
    """The labels of each series that a query returns."""
    return [each["metric"] for each in fetch(f"{url}/api/v1/query", query=query)["data"]["result"]]


def alerts(url: str, since: float) -> list[dict[str, str]]:
    """The labels of all alerts that have fired since a point in time."""
    return select(url, f'ALERTS{{alertstate="firing"}}[{int((time.time() - since) * 1000) + 1}ms]')


def series(url: str, expression: str, legend: str) -> dict[str, float]:
    """The current values of a query, by the legend that Grafana would show."""

    def name(labels: dict[str, str]) -> str:
        return re.sub(r"{{(\w+)}}", lambda label: labels.get(label[1], ""), legend)

    query = expression.replace("$__rate_interval", "1m")
    results = fetch(f"{url}/api/v1/query", query=query)["data"]["result"]
    values = {name(each["metric"]): float(each["value"][1]) for each in results}
    assert len(values) == len(results), f"several series have the same legend: {results}"
    return {name: value for name, value in values.items() if not math.isnan(value)}


def dashboard(url: str, name: str) -> dict[str, dict[str, float]]:
    """The values in each panel of a dashboard, for a Prometheus with one cluster. Every query must
    return data."""
    shown: dict[str, dict[str, float]] = {}
    file = ROOT / f"docker/grafana/dashboards/{name}.json"
    for panel in json.loads(file.read_text())["panels"]:
        for target in panel["targets"]:
            values = series(url, target["expr"], target["legendFormat"].split("/")[-1])
            assert values, f"{panel['title']}: no data for {target['expr']}"
            shown.setdefault(panel["title"], {}).update(values)
    return shown
