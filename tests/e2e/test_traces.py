"""Sends each system's example requests, and checks the traces that arrive at rotel, a collector
that we did not write. The requests are those of the console's Traffic switch."""

from support import cli, rotel
from support.fixtures import each_system
from support.wait import wait_until

# For each system: how many of its processes one trace must span, and spans that it must contain.
SHAPES = {
    "broker": (2, {"gcd"}),
    "chord": (3, {"Replicate"}),
    "gossip": (6, {"Rumors", "Report"}),
    "multicast": (3, {"Batch", "Ack"}),
    "overlay": (6, {"queue", "work", "Forward to B"}),
    "pipeline": (3, {"square", "Receive", "Assign"}),
    "primes": (1, {"IsPrime"}),
    "raft": (5, {"AppendEntries", "AppendEntriesResponse", "persist"}),
    "tasks": (2, {"wait in queue", "send tasks", "process tasks"}),
    "text": (1, {"ensemble.text.v1.TextService/Reverse"}),
    "tokenring": (2, {"TokenRequest", "Token"}),
    "transfer": (1, {"Put"}),
}


def complete_trace(spans: list[rotel.Span], system: str) -> list[rotel.Span]:
    """Returns a trace that has the system's shape, one root and no missing parent."""
    traces = rotel.traces(spans)
    processes, names = SHAPES[system]
    for trace in traces:
        ids = {span.id for span in trace}
        is_connected = [span.parent for span in trace if span.parent not in ids] == [""]
        servers = {span.instance for span in trace if span.kind in rotel.SENDERS}
        if is_connected and len(servers) >= processes and names <= {span.name for span in trace}:
            return trace
    largest = max(traces, key=len, default=[])
    raise AssertionError(f"the largest trace: {[(span.instance, span.name) for span in largest]}")


# For every change, `cargo test` already checks the other systems' spans.
@each_system(smoke=["gossip", "multicast", "tokenring"])
def test_example_request_is_one_connected_trace(exported_spans, tmp_path, system):
    with cli.up(system, tmp_path):
        wait_until("a trace is complete", lambda: complete_trace(exported_spans(), system), 0.5)
    for sender, receiver in rotel.hops(exported_spans()):
        assert sender.kind == rotel.SENDERS[receiver.kind], (sender, receiver)
