"""Starts the overlay, and checks it without failures."""

import urllib.request

import rotel
import rpc
import topology
from confined import confined
from harness import check, expect, until

# The complete answer of process A, as the document defines it.
COMPLETE = "A|B|C-processed;B-processed;E|F-processed;D-processed;E-processed"


def types() -> rpc.Schema:
    """All types, from the reflection service of A."""
    return rpc.schema(topology.port("A"))


def forward() -> str:
    """Sends a request to the document's service, and returns the result."""
    return rpc.call(types(), topology.port("A"), "OverlayNode/Forward", payload="hello").result


def settled() -> None:
    """Waits for a complete answer."""

    def complete() -> bool:
        result = forward()
        if result != COMPLETE:
            raise RuntimeError(f"A answers {result}")
        return True

    until("all six processes answer", complete)


@check("overlay: `docker compose up` starts healthy containers", phase="start")
def up() -> str:
    # For the check of what a collector receives.
    export = {
        "OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4317",
        "OTEL_METRIC_EXPORT_INTERVAL": "1000",
    }
    topology.compose("up", "--detach", **export)
    rotel.start()
    services = topology.description()["services"]
    until("every container is healthy", lambda: topology.healthy(services))
    return f"{len(services)} containers"


@check("overlay: the hosts have their addresses, and this machine has no route to them")
def no_route() -> None:
    for host, process in [("host-1", "A"), ("host-2", "C")]:
        address, _ = topology.addresses()[process]
        inside = ["nsenter", "-t", str(topology.pid(host)), "-n"]
        expect(f"{address}/" in topology.command(*inside, "ip", "address"), f"{host}: no {address}")
        routes = topology.command("ip", "route", "show", "table", "all", "match", address)
        expect(" dev br-" not in routes, f"a network of Docker takes {address}: {routes}")


@check("overlay: the containers have no rights that they do not need")
def unprivileged() -> None:
    for process in topology.PROCESSES:
        confined(topology.service(process), [("bind", "/two_hosts_config.json")])
    for host in ["host-1", "host-2"]:
        confined(host, [])


@check("overlay: Prometheus' own tool accepts the metrics of every process")
def scraped() -> None:
    for process in topology.PROCESSES:
        url = f"http://127.0.0.1:{topology.port(process)}/metrics"
        with urllib.request.urlopen(url, timeout=rpc.TIMEOUT) as answer:
            text = answer.read().decode()
        has_metrics = any(not line.startswith("#") for line in text.splitlines())
        expect(has_metrics, f"{process} has no metrics")
        topology.command("target/tools/bin/promtool", "check", "metrics", given=text)
