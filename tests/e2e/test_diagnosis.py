"""Breaks one process at a time under the console's example traffic, and finds that process from
nothing but Prometheus's alerts and the spans that rotel has received. The faults are the injected
ones, which must look like the real faults of test_drill.py."""

import collections
import json
import statistics
import time

from support import cli, prometheus, rotel, topology
from support.fixtures import each_system
from support.wait import wait_until

# For each fault: the command that injects it, the one that ends it, and the alert that it raises.
FAULTS = [
    ("fault delay {} --min-ms 400 --max-ms 400", "fault heal", "ProcessSlow"),
    ("fault partition {}", "fault heal", "ProcessUnreachable"),
    ("fault pause {}", "fault heal", "ProcessDown"),
    ("kill {} --for 600", "start {}", "ProcessDown"),
]
# The victim is normally the process that receives the most hops. The overlay's is a team leader,
# because its faults also cut off a healthy worker, which must not get the blame.
# The traces of the broker's `load` begin at the broker, so a worker may receive more hops.
VICTIMS = {"broker": "broker", "overlay": "overlay-e"}
# These are broken too. Requests avoid a missing worker, so only the alerts have to find it.
WORKERS = {"broker": "broker-gcd", "pipeline": "pipeline-worker-2", "tasks": "tasks-worker-2"}
SLOW_SECONDS = 0.25
# A healthy Chord node may fail this many requests before the ring has closed. Few hops are lost in
# that time and none afterwards, so these requests could outweigh them for good.
EXCUSED_REJECTIONS = 2


def processes() -> set[str]:
    services = json.loads(cli.ensemble("ps", "--json"))["services"]
    return {each["service"] for each in services} - {"console"}


def hops_by_link(url: str, spans: list[rotel.Span], since: float) -> dict[tuple, list]:
    """The sending spans since a point in time, by their sender and their receiver."""
    hops = rotel.hops(spans)
    # A client knows only the address, but other traces and scrapes show who responds there.
    owners = {sender.attributes.get("server.port"): receiver.instance for sender, receiver in hops}
    scraped = prometheus.series(
        url, "last_over_time(ensemble:reporter[1h])", "{{instance}}:{{reporter}}"
    )
    owners.update(target.split(":")[1:] for target in scraped)
    links = collections.defaultdict(list)
    for span in spans:
        owner = owners.get(span.attributes.get("server.port", ""))
        peer = span.attributes.get("ensemble.peer.instance", owner)
        if peer and span.start >= since and span.kind in rotel.SENDERS.values():
            links[span.instance, peer].append(span)
    return links


def blamed_by_traces(url: str, spans: list[rotel.Span], since: float, is_slow: bool) -> set[str]:
    """The processes that take part in the most lost hops, or in the most links that have slowed
    down. A receiver gets more of the blame than its sender."""
    fastest = {}
    for span in spans:
        if span.error is None and span.kind in rotel.SENDERS.values():
            fastest[span.name] = min(span.duration, fastest.get(span.name, span.duration))
    arrived = {sender.id for sender, _ in rotel.hops(spans)}
    scores = collections.Counter()
    for (sender, receiver), hops in hops_by_link(url, spans, since).items():
        delay = statistics.median(hop.duration - fastest.get(hop.name, 0) for hop in hops)
        failed = {hop.id for hop in hops if hop.error}
        # A peer that rejects a hop may only be suffering from the fault, as when it lacks a quorum.
        # It gets the blame only if it keeps failing the console's requests.
        rejected = len(failed & arrived) if sender == "console" else 0
        failures = len(failed - arrived) + max(0, rejected - EXCUSED_REJECTIONS)
        weight = delay > SLOW_SECONDS if is_slow else failures
        scores += {sender: 0 if sender == "console" else 2 * weight, receiver: 3 * weight}
    return {name for name, score in scores.items() if score == max(scores.values())}


def is_healthy(url: str) -> bool:
    """Asserts that no alert about a process or a link is even pending."""
    query = 'ensemble:link_ok == 0 or ALERTS{severity="critical"}'
    problems = prometheus.select(url, query)
    assert not problems
    return True


def shows_every_process(url: str, names: set[str]) -> bool:
    shown = prometheus.dashboard(url, "ensemble")
    busy = {name for name, rate in shown["Requests"].items() if rate > 0}
    # One of the pipeline's masters is a standby, which has no work.
    assert names - busy in (set(), {"pipeline-master-1"}, {"pipeline-master-2"})
    assert busy <= shown["Errors"].keys()
    assert {f"{name} p99" for name in busy} <= shown["Duration"].keys()
    assert {f"console to {name}" for name in names} <= shown["Round trips"].keys()
    return True


def diagnose(url: str, spans, victim: str, fault: tuple[str, str, str]) -> None:
    inject, repair, expected = fault
    inject = inject.format(victim)
    since = time.time()
    cli.ensemble(*inject.split())

    def is_found() -> bool:
        fired = prometheus.alerts(url, since)
        assert expected in {each["alertname"] for each in fired if each.get("process") == victim}
        is_slow = expected == "ProcessSlow"
        if victim.startswith("chord") and inject.startswith("kill"):
            # The ring closes as soon as a link breaks. The node that takes over names the dead one.
            reasons = [span.error for span in spans() if span.error and span.start >= since]
            assert any(victim in reason for reason in reasons), reasons
        elif victim not in WORKERS.values():
            blamed = blamed_by_traces(url, spans(), since, is_slow)
            assert victim in blamed
            # If requests cross only one slow link, in both directions, its two ends look alike.
            assert len(blamed) <= (2 if is_slow else 1), blamed
        return True

    wait_until(f"`{inject}` is diagnosed", is_found, interval=0.5)
    cli.ensemble(*repair.format(victim).split())
    wait_until(f"the cluster recovers from `{inject}`", lambda: is_healthy(url), interval=0.5)
    if victim.startswith("chord"):
        # Until the node has its keys back, the next fault would affect no request.
        healed = time.time()
        wait_until(
            f"{victim} serves requests again",
            lambda: sum(span.instance == victim and span.start > healed for span in spans()) > 10,
            interval=0.5,
        )
    fired = prometheus.alerts(url, since)
    print(f"{inject}: {time.time() - since:.0f} s, {[each['alertname'] for each in fired]}")
    critical = [each for each in fired if each["severity"] == "critical"]
    assert [(each["alertname"], each.get("process")) for each in critical] == [(expected, victim)]


@each_system(smoke=["overlay"])
def test_alerts_and_traces_name_the_faulty_process(exported_spans, tmp_path, system):
    catalog = [json.loads(line)["system"] for line in cli.ensemble("list", "--json").splitlines()]
    assert sorted(catalog) == topology.SYSTEMS
    started = time.time()
    with prometheus.running(tmp_path, speedup=6) as url, cli.up(system, tmp_path):
        names = processes()
        wait_until("every process reports work", lambda: shows_every_process(url, names), 0.5)
        wait_until("all links are up", lambda: is_healthy(url), interval=0.5)
        hops = wait_until("requests are traced", lambda: rotel.hops(exported_spans()))
        assert [span for span in exported_spans() if span.error is not None] == []
        assert prometheus.alerts(url, started) == []

        [(busiest, _)] = collections.Counter(span.instance for _, span in hops).most_common(1)
        for victim in filter(None, [VICTIMS.get(system, busiest), WORKERS.get(system)]):
            for fault in FAULTS:
                diagnose(url, exported_spans, victim, fault)
        assert [span for span in exported_spans() if span.error == ""] == [], "no reason is given"


def test_no_alert_fires_in_ten_minutes_of_healthy_traffic(docker, tmp_path, monkeypatch):
    monkeypatch.setenv("CONSOLE_TRAFFIC", "on")
    started = time.time()
    with prometheus.running(tmp_path) as url, cli.up(topology.SYSTEMS[0], tmp_path):
        # One at a time, because starting them all at once under traffic overloads a small machine.
        for system in topology.SYSTEMS[1:]:
            cli.ensemble("up", system, "--detach")
        names = processes()
        wait_until("every process reports work", lambda: shows_every_process(url, names), 5)
        for _ in range(60):
            time.sleep(10)
            assert prometheus.alerts(url, started) == []
        # Silence proves nothing if the traffic has stopped or a rule cannot be evaluated.
        assert shows_every_process(url, names)
        groups = prometheus.fetch(f"{url}/api/v1/rules")["data"]["groups"]
        assert {rule["health"] for group in groups for rule in group["rules"]} == {"ok"}
