"""A real collector: rotel, which prints everything that it receives."""

import collections
import os
import re

from support import topology

OPTIONS = [
    *["--otlp-grpc-endpoint", "0.0.0.0:4317", "--otlp-http-endpoint", "127.0.0.1:4318"],
    *["--exporter", "blackhole", "--debug-log", "traces", "--debug-log", "metrics"],
    *["--debug-log-verbosity", "detailed"],
]


def start() -> None:
    """Starts it in the default network, with the collector's name in docker/shared.yaml. Its
    container is empty, except for the libraries of this machine."""
    agent = next(topology.ROOT.glob("target/tools/lib/python*/site-packages/rotel/rotel-agent"))
    linked = topology.run("ldd", str(agent))
    loader = re.search(r"^\s*(/\S*ld-linux\S*)", linked, re.MULTILINE)[1]
    mounts = {os.path.realpath(loader): "/loader", os.path.realpath(agent): "/agent"}
    for name, path in re.findall(r"(\S+) => (/\S+)", linked):
        mounts[os.path.realpath(path)] = f"/libraries/{name}"
    options = {
        "--name": topology.container("collector"),
        "--label": topology.EXTRA_LABEL,
        "--network": topology.network("default"),
        "--network-alias": "collector",
        "--user": "65532:65532",
        "--cap-drop": "ALL",
        "--entrypoint": "/loader",
    }
    words = [word for pair in options.items() for word in pair]
    words += [word for it in mounts.items() for word in ("--volume", f"{it[0]}:{it[1]}:ro")]
    image = topology.config()["services"]["host-1"]["image"]
    program = ["--library-path", "/libraries", "/agent", "start", *OPTIONS]
    topology.run("docker", "run", "--detach", "--read-only", *words, image, *program)


def received() -> tuple[dict[str, collections.Counter], dict[str, set[str]]]:
    """Parses its log: the spans of each trace by service, and the metrics of each service."""
    traces: dict[str, collections.Counter] = collections.defaultdict(collections.Counter)
    metrics: dict[str, set[str]] = collections.defaultdict(set)
    service, within_metric = "", False
    for line in topology.logs("collector"):
        if match := re.search(r"-> service\.name: Str\((.*)\)", line):
            service = match[1]
        elif match := re.match(r"\s*Trace ID\s*: ([0-9a-f]{32})", line):
            traces[match[1]][service] += 1
        elif line.startswith("Metric #"):
            within_metric = True
        elif within_metric and (match := re.search(r"(?:->\s*)?Name\s*: (\S+)", line)):
            metrics[service].add(match[1])
            within_metric = False
    return traces, metrics
