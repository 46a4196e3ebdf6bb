"""Checks the console in its container and in a pod."""

import http.client
import pathlib

import confined
import page
import pods
import topology
from harness import check, expect, until

OVERLAY = pathlib.Path("k8s/overlays/console")
RING = pathlib.Path("k8s/overlays/chord")
NODES = {f"overlay/{process}" for process in topology.PROCESSES}


def serving(nodes: dict[str, dict]) -> set[str]:
    """The keys of the serving nodes."""
    return {key for key, node in nodes.items() if node["health"] == "serving" and node["view"]}


@check("console: the page shows all processes after a login with the token from the log")
def shown() -> None:
    opened = page.opened()
    opened.sees("all processes serve", lambda nodes: serving(nodes) == NODES)
    status, text = opened.ask("/")
    expect(status == http.client.OK and "<script" in text, f"{status} {text[:300]}")
    status, text = opened.ask("/metrics")
    expect("rpc_server_call_duration" in text, f"the metrics are {text[:300]}")
    status, _ = page.Page(opened.port).ask("/events")
    expect(status == http.client.UNAUTHORIZED, f"without the token: {status}")


@check("console: the container has no rights that it does not need")
def confinement() -> None:
    confined.confined(page.SERVICE, [("volume", "/secrets")])


def forward(opened: page.Page) -> str:
    """Sends requests until one is complete, and returns the id of its trace."""

    def complete() -> str:
        answer, trace_id = opened.run("overlay forward hello")
        expect(answer["complete"], f"{answer}")
        return trace_id

    return until("all processes take part", complete)


@check("console: a request creates one trace with spans of all processes")
def traced() -> str:
    opened = page.opened()
    trace_id = forward(opened)

    def whole() -> dict:
        found = opened.get(f"/traces/{trace_id}")
        names = {span["service"] for span in found["spans"]}
        if len(names) < 4 or len(found["spans"]) < len(topology.PROCESSES):
            raise RuntimeError(f"{len(found['spans'])} spans of {names}")
        return found

    return f"{len(until('the spans of all processes have arrived', whole)['spans'])} spans"


@check("console: in a pod it finds every chord pod behind one Service")
def in_a_pod() -> str:
    return pods.alive(RING, in_pods)


def in_pods(group: pods.Pods) -> str:
    """Runs three pods of the ring and the pod of the console."""
    names = [group.name(ordinal) for ordinal in range(3)]
    for ordinal in range(len(names)):
        group.start(ordinal, 10 + ordinal)
        group.ready(ordinal)
    beside = pods.Pods.beside(OVERLAY)
    beside.start(0, 30)
    opened = page.Page(beside.ready(0))
    opened.post("/login", {"token": page.token_in(beside.logs(0))})
    keys = opened.sees(
        "three pods serve", lambda nodes: len(serving(nodes)) == len(names) and nodes
    )
    return f"{', '.join(sorted(keys))}"
