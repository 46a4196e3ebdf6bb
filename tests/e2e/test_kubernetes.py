"""Deploys the systems to a real cluster, and changes them while a client uses them."""

import contextlib
import dataclasses
import json
import pathlib

import pytest

from support import cli, console, manifests
from support.kubernetes import OWN_PODS, Namespace, load_programs
from support.load import Background
from support.wait import wait_until

TOKEN = "a-token-for-the-tests"

pytestmark = pytest.mark.kubernetes


@dataclasses.dataclass(frozen=True)
class System:
    """How to use and change a system. Commands follow `ensemble SYSTEM`."""

    port: int
    # A command that must succeed. KEY stands for a new word.
    request: str
    # A command that prints every KEY that was acknowledged.
    listing: str | None = None
    # A workload, with its initial size and a larger one.
    scale: tuple[str, int, int] | None = None
    # A pod that has a volume.
    volume: str | None = None
    # Whether the port for clients uses the certificates.
    has_tls: bool = True


SYSTEMS = {
    "raft": System(50071, "put KEY 1", "list", ("statefulset/raft", 3, 5), "raft-2"),
    "chord": System(50081, "put KEY 1", "list", ("statefulset/chord", 6, 8), volume="chord-2"),
    "gossip": System(50101, "put KEY 1", "list", ("statefulset/gossip", 5, 7)),
    "multicast": System(50111, "send KEY", None, ("statefulset/multicast", 3, 5)),
    "tokenring": System(
        50091, "lock -- sleep 0", None, ("statefulset/tokenring", 3, 5), "tokenring-2"
    ),
    "overlay": System(50051, "forward KEY"),
    "tasks": System(50061, "run -- echo KEY", None, ("statefulset/tasks-worker", 3, 9)),
    "text": System(5560, "reverse KEY", None, ("deployment/text", 2, 3)),
    "pipeline": System(
        50141, "members", None, ("deployment/pipeline-worker", 3, 4), "pipeline-registry-0"
    ),
    "primes": System(5550, "7", None, ("deployment/primes", 2, 3), has_tls=False),
    "broker": System(5559, "gcd 12 18", None, ("deployment/broker-gcd", 2, 3), has_tls=False),
    "transfer": System(12300, "generate --size 10k", volume="transfer-0", has_tls=False),
}
# Each of these has a process with only one pod, so requests fail while it restarts.
NOT_REPLICATED = {"broker", "overlay", "pipeline", "transfer"}


class Client(Background):
    """Sends requests from a pod to the Service of a system, during a `with` block."""

    def __init__(self, namespace: Namespace, name: str):
        self.namespace, self.name, self.system = namespace, name, SYSTEMS[name]
        self.options = ""
        self.acknowledged: list[str] = []
        self.errors: list[str] = []
        self.reported = 0
        super().__init__(self.send_requests)

    def run(self, command: str) -> str:
        """Runs a command of the system."""
        options = f"--endpoints {self.name}:{self.system.port} {self.options}"
        return self.namespace.shell(f"TASKS_TOKEN={TOKEN} ensemble {self.name} {options} {command}")

    def send_requests(self) -> None:
        while not self.done.wait(1):
            key = f"key-{len(self.acknowledged) + len(self.errors):05}"
            try:
                self.run(self.system.request.replace("KEY", key))
                self.acknowledged.append(key)
            except RuntimeError as error:
                self.errors.append(str(error))

    def check(self, step: str) -> None:
        """Waits until all pods are ready and requests succeed. No write may be lost."""
        self.namespace.wait_until_ready()
        target = len(self.acknowledged) + 2

        def works() -> bool:
            keys = list(self.acknowledged)
            assert len(keys) >= target, self.errors[-1:]
            if self.system.listing:
                listed = self.run(self.system.listing)
                assert [key for key in keys if key not in listed] == []
            return True

        wait_until(f"{self.name} works after {step}", works, 1)
        print(f"{self.name}, {step}: {len(self.acknowledged)} succeeded, {len(self.errors)} failed")
        for error in self.errors[self.reported :]:
            print(error)
        self.reported = len(self.errors)


def deploy(namespace: Namespace, name: str) -> None:
    """Starts a system and a pod for its client, and waits until they are ready."""
    if name == "tasks":
        values = [f"database={namespace.start_postgres()}", f"token={TOKEN}"]
        options = [f"--from-literal={value}" for value in values]
        namespace.kubectl("create", "secret", "generic", "tasks", *options)
    namespace.apply(name)
    namespace.start_client(name)
    namespace.wait_until_ready()


def wait_for_voters(raft: Client, count: int) -> None:
    wait_until(f"{count} members vote", lambda: raft.run("member list").count("voter") == count, 1)


def remove_member(raft: Client, ordinal: int) -> None:
    def is_removed() -> bool:
        # A request that failed may have taken effect.
        if f"raft-{ordinal}.raft-nodes" not in raft.run("member list"):
            return True
        raft.run(f"member remove {ordinal}")
        return False

    wait_until(f"raft-{ordinal} is not a member", is_removed, 1)


def scale_up(client: Client) -> None:
    workload, _, larger = client.system.scale
    client.namespace.kubectl("scale", workload, f"--replicas={larger}")


def scale_down(client: Client) -> None:
    """Applies the overlay again, which restores the size of all systems except Raft."""
    namespace, (workload, initial, larger) = client.namespace, client.system.scale
    namespace.apply(client.name)
    if client.name == "raft":
        assert namespace.get(workload)["spec"]["replicas"] == larger, "apply has stopped voters"
        wait_for_voters(client, larger)
        for ordinal in reversed(range(initial, larger)):
            remove_member(client, ordinal)
        namespace.kubectl("scale", workload, f"--replicas={initial}")
        claims = (f"data-raft-{ordinal}" for ordinal in range(initial, larger))
        namespace.kubectl("delete", "persistentvolumeclaim", *claims)
    assert namespace.get(workload)["spec"]["replicas"] == initial


def replace_seeds(client: Client) -> None:
    """Deletes the pods through which all others join, at the same time."""
    name = client.system.scale[0].removeprefix("statefulset/")
    client.namespace.kubectl("delete", "pods", *(f"{name}-{it}" for it in range(3)))


def lose_volume(client: Client) -> None:
    namespace, pod = client.namespace, client.system.volume
    claim = f"persistentvolumeclaim/data-{pod}"
    old = namespace.get(claim)["metadata"]["uid"]
    if client.name == "raft":
        remove_member(client, 2)
    namespace.kubectl("delete", claim, "--wait=false")
    namespace.kubectl("delete", "pod", pod)
    wait_until("there is a new claim", lambda: namespace.get(claim)["metadata"]["uid"] != old, 1)
    if client.name == "raft":
        wait_for_voters(client, 3)


def turn_on_tls(client: Client) -> None:
    """Changes a system and the console in the two steps of k8s/README.md."""
    namespace, certs = client.namespace, client.namespace.directory / "certs"
    resources = manifests.render(pathlib.Path("k8s/certificates"))
    names = {name for each in resources for name in each["spec"].get("dnsNames", [])}
    cli.ensemble("certs", "--out", str(certs), *map(namespace.localize, names))
    for suffix, owner in {"": "client", "-raft": "raft-1", "-console": "console"}.items():
        source = f"--from-file={certs / owner}"
        namespace.kubectl("create", "secret", "generic", f"ensemble-tls{suffix}", source)
    for file in (certs / "client").iterdir():
        namespace.shell(f"cat >{file.name}", stdin=file.read_text())
    for components in (["tls", "tls-optional"], ["tls"]):
        namespace.apply(client.name, *components)
        namespace.apply("console", *components)
        client.check(components[-1])
        if client.system.has_tls:
            client.options = "--certs ."
    if client.system.has_tls:
        with pytest.raises(RuntimeError):
            Client(namespace, client.name).run(client.system.request)


def query_a_volume(client: Client) -> None:
    """Gives the overlay's workers a volume with a file each, and searches it."""
    namespace = client.namespace
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "spec": spec}
    claim["metadata"] = {"name": "overlay-data"}
    namespace.kubectl("create", "--filename=-", stdin=json.dumps(claim))
    fill = "for it in C D F; do mkdir -p data/$it operations; echo PM2.5 >data/$it/a; done"
    image = load_programs("filler", pathlib.Path("/bin/mkdir"))
    namespace.start_pod("filler", image, f"{fill}; sleep infinity", {}, "overlay-data")
    namespace.apply("overlay", "tls", "overlay-data")
    found = wait_until("the workers have files", lambda: client.run("query search PM2"), 1)
    assert sorted(found.split()) == ["C/a:PM2.5", "D/a:PM2.5", "F/a:PM2.5"]
    namespace.kubectl("delete", "pod", "filler")


@contextlib.contextmanager
def console_session(namespace: Namespace, authority: pathlib.Path | None = None):
    """Logs in with the token from the log, and waits until the console shows all other pods."""
    count = len(namespace.pods()) - 1
    with namespace.port_forward("deployment/console", 8080) as port:
        session = console.Session(port, authority)
        token = console.token_in(namespace.kubectl("logs", "deployment/console"))
        session.log_in(token)
        session.wait_until_serving(count)
        yield session


def check_from_another_namespace(namespace: Namespace) -> None:
    """Runs the commands that connect to every node, at the addresses that the nodes report."""
    other = Namespace(namespace.directory)
    script = f"""ensemble raft --endpoints raft.{namespace.name}:50071 status
        ensemble chord --endpoints chord.{namespace.name}:50081 check"""
    try:
        other.create()
        other.start_client("raft", "chord")
        wait_until("another namespace reaches every node", lambda: other.shell(script), 1)
    finally:
        other.delete()


def test_every_overlay_is_in_the_table():
    assert {path.name for path in manifests.overlays()} == {*SYSTEMS, "console"}


def test_raft_and_chord_keep_their_keys_through_scaling_and_appear_in_the_console(namespace):
    for name in ("raft", "chord", "console"):
        namespace.apply(name)
    namespace.start_client("raft", "chord")
    namespace.wait_until_ready()
    with Client(namespace, "raft") as raft, Client(namespace, "chord") as chord:
        raft.check("apply")
        chord.check("apply")
        for change in (scale_up, scale_down):
            change(raft)
            change(chord)
            raft.check(change.__name__)
            chord.check(change.__name__)
    check_from_another_namespace(namespace)
    with console_session(namespace) as session:
        wait_until(
            "the console reads a key", lambda: session.run(f"raft get {raft.acknowledged[0]}")
        )


def test_chord_keeps_its_keys_without_any_pods(namespace):
    deploy(namespace, "chord")
    with Client(namespace, "chord") as client:
        client.check("apply")
        namespace.kubectl("scale", "statefulset/chord", "--replicas=0")
        wait_until("all pods are gone", lambda: not namespace.pods(), 1)
        namespace.apply("chord")
        client.check("scaling to zero and back")


@pytest.mark.parametrize("name", SYSTEMS)
def test_system_works_as_an_arbitrary_user(namespace, name):
    namespace.assigned_user = 1_000_680_000
    deploy(namespace, name)
    with Client(namespace, name) as client:
        client.check("apply")


def test_pod_gives_advice_for_kubernetes(namespace):
    namespace.apply("broker")
    namespace.kubectl("scale", "deployment/broker", "--replicas=0")
    wait_until(
        "a worker explains how to find the broker",
        lambda: "`kubectl get pods`" in namespace.kubectl("logs", "deployment/broker-gcd"),
    )


@pytest.mark.timeout(2400)
@pytest.mark.parametrize("name", SYSTEMS)
def test_system_works_after_every_change(namespace, name):
    deploy(namespace, name)
    with Client(namespace, name) as client:
        client.check("apply")
        changes = [scale_up, scale_down] if client.system.scale else []
        if changes and client.system.scale[0].startswith("statefulset"):
            changes.insert(1, replace_seeds)
        for change in changes:
            change(client)
            client.check(change.__name__)
        failed = len(client.errors)
        namespace.kubectl("rollout", "restart", "statefulsets,deployments", OWN_PODS)
        client.check("restart")
        assert name in NOT_REPLICATED or client.errors[failed:] == []
        if client.system.volume:
            lose_volume(client)
            client.check("lose_volume")
        turn_on_tls(client)
        if name == "overlay":
            query_a_volume(client)
        with console_session(namespace, namespace.directory / "certs/ca.crt") as session:
            if client.system.has_tls:
                wait_until("spans arrive", lambda: session.call("/traces")["traces"], 1)
    for each in (name, "console"):
        namespace.kubectl("delete", "--kustomize", f"k8s/overlays/{each}")
    wait_until("all pods are gone", lambda: not namespace.pods(), 1)
