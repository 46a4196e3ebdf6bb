"""Runs the replicated systems across real slow links with their largest messages. A full link drops
packets and stalls TCP, which the simulator doesn't model."""

import concurrent.futures
import json
import os
import pathlib

import pytest

from support import cli, link, programs, topology
from support.wait import wait_until

NEAR = f"near-{os.getpid()}"
FAR = f"far-{os.getpid()}"
HOSTS = {NEAR: "10.0.0.1", FAR: "10.0.0.2"}
# Node 1 needs the link to reach a majority.
SIDES = {1: NEAR, 2: NEAR, 3: FAR, 4: FAR, 5: FAR}
ADDRESSES = {node: f"{HOSTS[side]}:{7000 + node}" for node, side in SIDES.items()}
MEMBERS = ",".join(f"{node}={address}" for node, address in ADDRESSES.items())


class Cluster:
    """Five nodes on both sides of the link."""

    def __init__(self, directory: pathlib.Path, round_trip: float, settings: dict[str, str]):
        self.directory = directory
        self.round_trip = round_trip
        self.settings = settings
        self.processes: list[programs.Process] = []

    def start(self, role: str, node: int, **settings: str) -> None:
        command = ["ip", "netns", "exec", SIDES[node], cli.build(), "role", role]
        log = self.directory / f"{node}.log"
        process = programs.Process(log, *command, **settings, **self.settings)
        process.start()
        self.processes.append(process)

    def run(self, side: str, system: str, *arguments: str, stdin: str = "") -> str:
        options = ["--timeout", "60"]
        if "--node" not in arguments:
            options += ["--endpoints", ",".join(ADDRESSES.values())]
        command = ["ip", "netns", "exec", side, str(cli.build()), system, *options, *arguments]
        return topology.run(*command, stdin=stdin)

    def count_logged(self, text: str) -> int:
        return sum(log.read_text().count(text) for log in self.directory.glob("*.log"))


def sent_bytes() -> int:
    """The traffic on the link so far, in both directions."""
    [device] = json.loads(topology.run("ip", "-n", NEAR, "-json", "-stats", "link", "show", NEAR))
    return device["stats64"]["tx"]["bytes"] + device["stats64"]["rx"]["bytes"]


# The bandwidth in Mbit/s, the round trip in seconds, and the settings that docs/running.md gives.
LINKS = {
    "short": (10, 0.002, {}),
    "long": (10, 0.200, {}),
    "narrow": (2, 0.200, {"ENSEMBLE_LINK_MARGIN_MS": "5000"}),
}


@pytest.fixture(params=LINKS)
def nodes(request, tmp_path):
    megabits, round_trip, settings = LINKS[request.param]
    with link.connect(HOSTS, megabits=megabits, round_trip=round_trip):
        cluster = Cluster(tmp_path, round_trip, settings)
        yield cluster
        for process in cluster.processes:
            process.kill()


def test_raft_keeps_its_leader_and_replicates_a_large_value_once(nodes):
    for node in SIDES:
        nodes.start("raft-node", node, RAFT_ID=str(node), RAFT_MEMBERS=MEMBERS)
    wait_until("node 3 leads", lambda: nodes.run(NEAR, "raft", "transfer", "3"))
    nodes.run(NEAR, "raft", "put", "small", "1")
    nodes.run(NEAR, "raft", "transfer", "1")
    nodes.run(NEAR, "raft", "put", "small", "2")
    elections = nodes.count_logged("became leader")
    value = "x" * 1_570_000
    for side, copies in [(NEAR, 3), (FAR, 4)]:
        before = sent_bytes()
        nodes.run(side, "raft", "put", side, "-", stdin=value)
        assert sent_bytes() - before < 1.5 * copies * len(value)
    assert nodes.run(FAR, "raft", "get", NEAR) == value
    assert nodes.count_logged("became leader") == elections


def test_chord_stores_and_finds_a_large_value_without_suspecting_a_node(nodes):
    if nodes.round_trip > 0.1:
        # The two near nodes are far from the majority, and would otherwise step aside.
        nodes.settings = {"ENSEMBLE_LINK_MARGIN_MS": "300"} | nodes.settings
    for node, address in ADDRESSES.items():
        nodes.start("chord-node", node, CHORD_ADDRESS=address, CHORD_JOIN=ADDRESSES[1])
    wait_until("the ring is stable", lambda: nodes.run(NEAR, "chord", "check"))
    suspicions = nodes.count_logged("suspects")
    value = "x" * (1 << 20)
    # One of these nodes is on the other side of the link from the key's owner.
    for side, node in [(NEAR, ADDRESSES[1]), (FAR, ADDRESSES[5])]:
        nodes.run(side, "chord", "put", "--node", node, "key", "-", stdin=value)
        assert nodes.run(side, "chord", "get", "--node", node, "key") == value
        assert nodes.run(side, "chord", "get", "key") == value
    assert nodes.count_logged("suspects") == suspicions


def test_multicast_keeps_its_members_during_a_burst_of_large_texts(nodes):
    for node in SIDES:
        nodes.start("multicast-node", node, MULTICAST_ID=str(node), MULTICAST_NODES=MEMBERS)
    wait_until("all have joined", lambda: nodes.count_logged("members 1, 2, 3, 4, 5") >= 5)
    nodes.run(NEAR, "multicast", "send", "hello")
    views = nodes.count_logged("installed a view")

    def send(node: int) -> None:
        nodes.run(SIDES[node], "multicast", "send", "--node", ADDRESSES[node], "x" * 32_000)

    with concurrent.futures.ThreadPoolExecutor(10) as senders:
        list(senders.map(send, 8 * list(SIDES)))
    assert nodes.count_logged("installed a view") == views


def test_gossip_keeps_its_members_up_under_many_large_writes(nodes):
    for node, address in ADDRESSES.items():
        settings = {"GOSSIP_ID": str(node), "GOSSIP_ADDRESS": address, "GOSSIP_PEERS": MEMBERS}
        nodes.start("gossip-node", node, **settings)
    wait_until("all have joined", lambda: "all 5" in nodes.run(NEAR, "gossip", "send", "hello"))
    failures = nodes.count_logged("down")

    def write(client: int) -> None:
        puts = "".join(f"put {client}-{key} {'x' * 1024}\n" for key in range(20))
        nodes.run(NEAR, "gossip", "shell", stdin=puts)

    with concurrent.futures.ThreadPoolExecutor(20) as clients:
        list(clients.map(write, range(20)))
    assert nodes.count_logged("down") == failures


def test_link_opens_although_its_round_trip_exceeds_the_dial_timeouts(tmp_path):
    members = ",".join(f"{node}={ADDRESSES[node]}" for node in (1, 3))
    with link.connect(HOSTS, megabits=10, round_trip=6):
        nodes = Cluster(tmp_path, 6, {"MULTICAST_NODES": members})
        try:
            for node in (1, 3):
                nodes.start("multicast-node", node, MULTICAST_ID=str(node))
            wait_until("both have joined", lambda: nodes.count_logged("members 1, 3") >= 2)
        finally:
            for process in nodes.processes:
                process.kill()
