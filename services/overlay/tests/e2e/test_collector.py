"""Checks what the overlay exports to a collector."""

import collections
import re

import overlay
import topology
from harness import check, expect, until

# One leader, two team leaders, three workers.
ROLES = {"overlay-leader", "overlay-team-leader", "overlay-worker"}


@check("overlay: the collector receives a trace of all six processes, and their metrics")
def collected() -> str:
    def exported() -> tuple[int, int]:
        # Earlier requests may have been answered before the collector ran.
        overlay.forward()
        traces, metrics = received(topology.logs("collector"))
        longest = max(traces.values(), key=lambda spans: sum(spans.values()), default={})
        if set(longest) != ROLES or sum(longest.values()) < len(topology.PROCESSES):
            raise RuntimeError(f"the longest of {len(traces)} traces is {dict(longest)}")
        if not all(metrics.get(role) for role in ROLES):
            raise RuntimeError(f"metrics of {metrics.keys()}")
        return sum(longest.values()), len(set().union(*metrics.values()))

    spans, names = until("the collector receives them", exported, 0.5)
    return f"{spans} spans in one trace, {names} metrics"


def received(lines: list[str]) -> tuple[dict[str, collections.Counter], dict[str, set[str]]]:
    """Parses rotel's log: the spans of each trace by service, and the metrics of each service."""
    traces: dict[str, collections.Counter] = collections.defaultdict(collections.Counter)
    metrics: dict[str, set[str]] = collections.defaultdict(set)
    service, within_metric = "", False
    for line in lines:
        if found := re.search(r"-> service\.name: Str\((.*)\)", line):
            service = found[1]
        elif found := re.match(r"\s*Trace ID\s*: ([0-9a-f]{32})", line):
            traces[found[1]][service] += 1
        elif line.startswith("Metric #"):
            within_metric = True
        elif within_metric and (found := re.search(r"(?:->\s*)?Name\s*: (\S+)", line)):
            metrics[service].add(found[1])
            within_metric = False
    return traces, metrics


@check("overlay: the profile `collector` is valid")
def rendered() -> str:
    config = topology.description("--env-file", "docker/collector.env")
    services = config["services"]
    expect({"collector", "jaeger", "prometheus"} <= services.keys(), f"{sorted(services)}")
    for name, service in services.items():
        for each in service.get("ports", []):
            expect(each.get("host_ip") == "127.0.0.1", f"{name} publishes {each}")
    endpoint = services["overlay-a"]["environment"]["OTEL_EXPORTER_OTLP_ENDPOINT"]
    expect(endpoint == "http://collector:4317", f"A exports to {endpoint}")
    return f"{len(services)} services"
