"""Runs the alerting rules on made-up series, for the deployments that test_drill.py doesn't have:
no console, a collector, Kubernetes nodes, and several clusters in one Prometheus."""

import dataclasses
import itertools
import json

import pytest

from support import programs, prometheus, topology

REQUESTS = "rpc_server_call_duration_seconds_count"
STAR = "12 13 14"


@dataclasses.dataclass
class Cluster:
    """Four nodes, named 1 to 4. A link is written as the names of its two ends."""

    # The only alerts that may fire, each with the process or the link that it names.
    alerts: list[str]
    links: str = "12 13 14 23 24 34"
    cut: str = ""
    watcher: str = ""
    # These nodes stop reporting after a minute.
    dead: str = ""
    # Whether Prometheus still tries to scrape them.
    keeps_targets: bool = True
    # The Kubernetes node of each.
    hosts: str = "abcd"
    # The name, the labels and the values of more series of node 1.
    extra: tuple[tuple[str, str, str], ...] = ()
    role: str = "raft-node"


def disk(free_gib: float, size_gib: float) -> tuple:
    sizes = {"ensemble_disk_free_bytes": free_gib, "ensemble_disk_size_bytes": size_gib}
    return tuple((name, "", f"{gib * 2**30}x60") for name, gib in sizes.items())


RESTARTS = (("process_start_time_seconds", "", "0+5x60"),)
CASES = [
    Cluster(["ProcessUnreachable 1"], cut=STAR),
    Cluster(["ProcessUnreachable 1"], links=STAR, cut=STAR),
    # Like a console, node 4 only reports on the others, and it has no trouble with them.
    Cluster(["ProcessUnreachable 1"], links="12 13", cut="12 13", watcher="4"),
    Cluster(["ProcessUnreachable 2"], links=STAR, cut="12"),
    Cluster(["ProcessDown 2", "ProcessDown 3", "ProcessDown 4"], dead="234"),
    Cluster(["LinkDown 1 and 2", "LinkDown 3 and 4"], cut="12 34"),
    Cluster(["LinkDown 1 and 2"], links="12 13 23", cut="12"),
    Cluster(["LinkDown a and b"], hosts="aabb", cut="13 14 23 24"),
    Cluster(["LinkDown a and b"], hosts="aabb", dead="34"),
    Cluster(["ProcessDown 3"], hosts="aabb", dead="3"),
    # Node 1 has restarted, and knows the dead node only by its address.
    Cluster(
        ["ProcessDown 4"], dead="4", extra=(("ensemble_peer_reachable", 'peer="d:1"', "0x60"),)
    ),
    Cluster(["ProcessUnreachable d:1"], extra=(("ensemble_peer_reachable", 'peer="d:1"', "0x60"),)),
    Cluster(["ProcessRestarting 1"], cut=STAR, extra=RESTARTS),
    Cluster(["DiskStalled 1"], extra=(("ensemble_disk_stalled", "", "1x60"),)),
    Cluster(["DiskAlmostFull 1"], extra=disk(0.1, 1)),
    Cluster([], extra=disk(50, 1000)),
    Cluster(["DiskFull 1"], cut=STAR, extra=disk(0, 1) + RESTARTS),
    Cluster(["StoreFull "], extra=(("ensemble_raft_store_is_full", "", "1x60"),)),
    Cluster(["RaftWithoutLeader "], extra=(("etcd_server_has_leader", "", "0x60"),)),
    Cluster(["RequestsFailing "], extra=((REQUESTS, 'error_type="INTERNAL"', "0+1x60"),)),
    Cluster([], extra=((REQUESTS, 'error_type="UNKNOWN",rpc_system_name="tasks"', "0+1x60"),)),
    Cluster(["TasksMastersDown "], role="task-worker"),
    Cluster(["ProcessDown 1"], links="12", dead="1", role="task-master"),
]
# These need Prometheus's own series `up`, which a collector doesn't provide.
SCRAPED_CASES = [
    Cluster([f"ProcessDown {node}" for node in "1234"], dead="1234"),
    Cluster(["DiskFull 1"], dead="1", extra=disk(0, 1)),
    Cluster([], links="23 34", dead="1", extra=disk(0, 1), keeps_targets=False),
]
HEALTHY = Cluster([], role="task-master", extra=(("etcd_server_has_leader", "", "1x60"),))


def scraped(namespace: str, node: str) -> tuple[str, str]:
    """The labels of a node's series, and the additional ones of its `target_info`."""
    resource = f'service_namespace="{namespace}",service_instance_id="{node}"'
    return f'job="pods",instance="{namespace}:{node}"', resource


def pushed(namespace: str, node: str) -> tuple[str, str]:
    return f'job="{namespace}/any-name",instance="{node}"', 'via="collector"'


def rows(cluster: Cluster, node: str, resource: str):
    """Yields the name, the labels and the values of each series of a node."""
    host = cluster.hosts[int(node) - 1]
    yield "target_info", f'ensemble_role="{cluster.role}",k8s_node_name="{host}",{resource}', "1x60"
    yield REQUESTS, "", "0+5x60"
    for link in cluster.links.split():
        if node in link:
            peer = link.replace(node, "")
            is_lost = link in cluster.cut or peer in cluster.dead
            labels = f'peer="{peer}",link="{" and ".join(link)}"'
            yield "ensemble_peer_reachable", labels, "1x12 0x48" if is_lost else "1x60"
    for peer in "123" if node == cluster.watcher else "":
        yield "ensemble_peer_reachable", f'peer="{peer}"', "1x60"
    yield from cluster.extra if node == "1" else ()


def inputs(cluster: Cluster, sources: list, site: str, namespace: str):
    for source, node in itertools.product(sources, "1234"):
        target, resource = source(namespace, node)
        if source is scraped and node in cluster.dead and cluster.keeps_targets:
            yield {"series": f'up{{cluster="{site}",{target}}}', "values": "1x12 0x48"}
        for name, labels, values in rows(cluster, node, resource):
            if node in cluster.dead:
                values = f"{values.split('x')[0]}x12 stale"
            yield {"series": f'{name}{{cluster="{site}",{target},{labels}}}', "values": values}


def scenario(cluster: Cluster, sources: list) -> dict:
    """Puts a cluster beside healthy ones with the same names, which must not be mixed up."""
    series = [
        *inputs(cluster, sources, "east", "lab"),
        *inputs(HEALTHY, sources, "east", "other"),
        *inputs(HEALTHY, sources, "west", "lab"),
    ]
    # Either host may come first in the name of the link between them.
    firing = """group by (cluster, namespace, text) (label_replace(
        label_join(label_join(ALERTS{alertstate="firing"}, "name", "", "process", "link"),
        "text", " ", "alertname", "name"), "text", "LinkDown a and b", "text", ".* b and a"))"""
    requests = 'round(sum(ensemble:requests:rate1m{error_type=""}))'
    where = 'cluster="east",namespace="lab"'
    expected = {
        firing: [{"labels": f'{{{where},text="{text}"}}', "value": 1} for text in cluster.alerts],
        requests: [{"labels": "{}", "value": 12 - len(cluster.dead)}],
    }
    checks = [{"expr": key, "eval_time": "4m", "exp_samples": expected[key]} for key in expected]
    name = f"{cluster}, {[source.__name__ for source in sources]}"
    return {"name": name, "interval": "5s", "input_series": series, "promql_expr_test": checks}


@pytest.mark.smoke
def test_rules_agree_on_scraped_and_pushed_metrics(tmp_path):
    sources = [[scraped], [pushed], [scraped, pushed]]
    tests = [scenario(cluster, each) for each in sources for cluster in CASES]
    tests += [scenario(cluster, each) for each in sources[::2] for cluster in SCRAPED_CASES]
    file = tmp_path / "tests.json"
    file.write_text(json.dumps({"rule_files": [str(prometheus.RULES)], "tests": tests}))
    topology.run(programs.find("promtool"), "test", "rules", str(file))
