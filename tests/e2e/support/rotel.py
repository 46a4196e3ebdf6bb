"""A real collector: rotel, which prints everything that it receives."""

import collections
import dataclasses
import os
import pathlib
import re
from collections.abc import Iterable

from support import topology

PRINT_SPANS = ["--exporter=blackhole", "--debug-log-verbosity=detailed", "--debug-log=traces"]
OPTIONS = [
    *["--otlp-grpc-endpoint", "0.0.0.0:4317", "--otlp-http-endpoint", "127.0.0.1:4318"],
    *[*PRINT_SPANS, "--debug-log=metrics", "--debug-log=logs"],
]
# The kind of span that must be the parent of each receiving kind.
SENDERS = {"SERVER": "CLIENT", "CONSUMER": "PRODUCER"}


@dataclasses.dataclass
class Span:
    """A span that rotel has received. Its attributes include those of its resource."""

    trace: str
    id: str
    parent: str
    name: str
    kind: str
    service: str
    instance: str
    # In seconds.
    start: float
    duration: float
    # The status message, if the span has failed.
    error: str | None
    attributes: dict[str, str] = dataclasses.field(repr=False)


def program() -> pathlib.Path:
    """The path of its binary."""
    return next(topology.ROOT.glob("target/tools/lib/python*/site-packages/rotel/rotel-agent"))


def start() -> None:
    """Starts it in the default network, with the collector's name in docker/shared.yaml. Its
    container is empty, except for the libraries of this machine."""
    agent = program()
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
    command = ["--library-path", "/libraries", "/agent", "start", *OPTIONS]
    topology.run("docker", "run", "--detach", "--read-only", *words, image, *command)


def spans(lines: Iterable[str]) -> list[Span]:
    """Parses the spans in its output."""
    return [
        Span(
            trace=fields["Trace ID"],
            id=fields["ID"],
            parent=fields["Parent ID"],
            name=fields["Name"],
            kind=fields["Kind"].removeprefix("SPAN_KIND_"),
            service=resource.get("service.name", ""),
            instance=resource.get("service.instance.id", ""),
            start=int(fields["Start time"]) / 1e9,
            duration=(int(fields["End time"]) - int(fields["Start time"])) / 1e9,
            error=fields["Status message"] if "ERROR" in fields["Status code"] else None,
            attributes={**resource, **attributes},
        )
        for resource, fields, attributes in records(lines, "Span")
        # The last span may still be incomplete.
        if "Status message" in fields
    ]


def traces(spans: list[Span]) -> list[list[Span]]:
    """Groups spans by their trace."""
    by_id = collections.defaultdict(list)
    for span in spans:
        by_id[span.trace].append(span)
    return list(by_id.values())


def hops(spans: list[Span]) -> list[tuple[Span, Span]]:
    """Pairs each span that receives a request or a message with its parent."""
    by_id = {span.id: span for span in spans}
    receivers = [span for span in spans if span.kind in SENDERS and span.parent in by_id]
    return [(by_id[span.parent], span) for span in receivers]


def records(lines: Iterable[str], kind: str) -> list[tuple[dict, dict, dict]]:
    """Parses each `Span`, `Metric` or `LogRecord` in its output. Returns the attributes of its
    resource, its fields and its own attributes."""
    found = []
    resource, fields, attributes = {}, {}, {}
    for line in lines:
        if re.match(r"Resource(Spans|Metrics|Logs?) #", line):
            resource = attributes = {}
            fields = {}
        elif match := re.match(r"(Span|Metric|LogRecord) #", line):
            fields, attributes = {}, {}
            if match[1] == kind:
                found.append((resource, fields, attributes))
        elif match := re.fullmatch(r"\s*-> ([\w.]+): \w+\((.*)\)", line):
            attributes[match[1]] = match[2]
        elif match := re.fullmatch(r"\s*(?:-> )?([A-Z][\w ]*?)\s*: ?(.*)", line):
            fields.setdefault(match[1], match[2])
    return found
