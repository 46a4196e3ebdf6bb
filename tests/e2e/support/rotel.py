"""A real collector: rotel, which prints all that it receives."""

import os
import pathlib
import re

import topology

OPTIONS = [
    *["--otlp-grpc-endpoint", "0.0.0.0:4317", "--otlp-http-endpoint", "127.0.0.1:4318"],
    *["--exporter", "blackhole", "--debug-log", "traces", "--debug-log", "metrics"],
    *["--debug-log-verbosity", "detailed"],
]


def start() -> None:
    """Starts it in the default network, under the name of the collector in compose.yaml. Its
    container is empty, except for the libraries of this machine."""
    topology.remove_extra()
    agent = next(pathlib.Path("target/tools/lib").glob("python*/site-packages/rotel/rotel-agent"))
    linked = topology.command("ldd", str(agent))
    loader = re.search(r"^\s*(/\S*ld-linux\S*)", linked, re.MULTILINE)[1]
    mounts = {os.path.realpath(loader): "/loader", os.path.realpath(agent): "/agent"}
    for name, path in re.findall(r"(\S+) => (/\S+)", linked):
        mounts[os.path.realpath(path)] = f"/libraries/{name}"
    options = {
        "--name": topology.container("collector"),
        "--label": topology.EXTRA,
        "--network": topology.network("default"),
        "--network-alias": "collector",
        "--user": "65532:65532",
        "--cap-drop": "ALL",
        "--entrypoint": "/loader",
    }
    words = [word for pair in options.items() for word in pair]
    words += [word for it in mounts.items() for word in ("--volume", f"{it[0]}:{it[1]}:ro")]
    image = topology.description()["services"]["host-1"]["image"]
    program = ["--library-path", "/libraries", "/agent", "start", *OPTIONS]
    topology.command("docker", "run", "--detach", "--read-only", *words, image, *program)
