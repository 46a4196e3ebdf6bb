"""Checks the replicated store in its containers: it survives a network that drops all packets, and
`docker compose down`."""

import contextlib
import time

import cli
import rpc
import system
import topology
from confined import confined
from harness import Background, check, expect, until

STORE = "ensemble.raft.v1.StoreService"
PROFILE = ("--profile", "raft")
NODES = [f"raft-{number}" for number in range(1, 6)]
VERDICT = "raft keeps its word"


def port(node: str) -> int:
    """The port of a node, which is published on loopback."""
    return system.port("raft", node)


def leader() -> str:
    """The node that a majority follows."""
    return f"raft-{cli.ensemble('raft', 'leader').strip()}"


def bring_up() -> None:
    """Starts all nodes, with faults for `ensemble test`, and waits until they are ready."""
    topology.compose(*PROFILE, "up", "--detach", "--no-build", ENSEMBLE_FAULTS="on")
    until("every node is ready", lambda: topology.healthy(NODES))


def contents(node: str) -> str:
    """All keys with their values and versions, as a node returns them."""
    return cli.ensemble("raft", "--endpoints", f"127.0.0.1:{port(node)}", "range", "--json")


def network_address(node: str) -> str:
    """The address of a node's container."""
    networks = topology.inspect(node)["NetworkSettings"]["Networks"]
    return networks[topology.network("default")]["IPAddress"]


@contextlib.contextmanager
def partition(minority: list[str]):
    """Drops all packets between these nodes and the others, in both directions, for a while."""
    others = [network_address(node) for node in NODES if node not in minority]
    rules = "*filter\n"
    for address in others:
        rules += f"-A INPUT -s {address} -j DROP\n-A OUTPUT -d {address} -j DROP\n"
    inside = [["nsenter", "-t", str(topology.pid(node)), "-n"] for node in minority]
    try:
        for enter in inside:
            topology.command(*enter, "iptables-restore", "--noflush", given=f"{rules}COMMIT\n")
        yield
    finally:
        for enter in inside:
            topology.command(*enter, "iptables", "-F")


@check("raft: five nodes elect a leader and become ready")
def up() -> str:
    started = time.monotonic()
    bring_up()
    return f"{leader()} leads after {time.monotonic() - started:.1f} s"


@check("raft: the profile uses only the default network")
def one_network() -> None:
    used = topology.description(*PROFILE)["networks"]
    expect(list(used) == ["default"], f"it creates {', '.join(used)}")


@check("raft: the containers can write to their volumes, and have no other rights")
def unprivileged() -> None:
    for node in NODES:
        confined(node, [("volume", "/data")])


@check("raft: a leader in a minority of two is replaced, and clients see no wrong answer")
def leader_in_a_minority() -> str:
    verdicts = []
    prove = ("prove", "raft", "--running", "--without-faults", "--for", "30s")
    with Background(lambda: verdicts.append(cli.ensemble(*prove))):
        old = until("there is a leader", leader)
        minority = [old, next(node for node in NODES if node != old)]
        with partition(minority):
            started = time.monotonic()
            until("another node leads", lambda: leader() not in minority)
            took = time.monotonic() - started
            for node in minority:
                until(f"{node} is not ready", lambda it=node: not rpc.serves(port(it), STORE))
                expect(rpc.serves(port(node), ""), f"{node} is not alive")
        until("every node is ready again", lambda: topology.healthy(NODES))
    expect(any(VERDICT in verdict for verdict in verdicts), f"the clients report {verdicts}")
    return f"another leader after {took:.1f} s"


@check("raft: all keys survive `docker compose down` and `up`")
def down_and_up() -> str:
    until("a key is set", lambda: cli.ensemble("raft", "put", "colour", "blue"))
    before = contents(NODES[0])
    expect("colour" in before, f"the keys are {before[:200]}")
    topology.down(PROFILE)
    left = [each for each in topology.leftovers("raft") if not each.startswith("volume")]
    expect(not left, f"left: {left}")
    bring_up()
    for node in NODES:
        expect(contents(node) == before, f"{node} has other keys than before")
    return f"{len(before.splitlines())} keys"


@check("raft: it keeps its word while its containers are killed, frozen and cut off")
def keeps_its_word() -> str:
    faults = ["--faults", "kill,freeze,cut", "--for", "10s"]
    proof = cli.ensemble("prove", "raft", "--running", *faults)
    expect(VERDICT in proof, proof)
    until("every node is ready", lambda: topology.healthy(NODES))
    return proof.splitlines()[0]


@check("raft: all nodes stop cleanly, and `docker compose down` leaves nothing", phase="end")
def stops() -> str:
    return f"all in {system.end('raft', NODES)}"
