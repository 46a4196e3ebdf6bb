"""Runs programs that were written for etcd against three local nodes, without containers."""

import base64
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import ssl
import subprocess
import time

import pytest

from support import cli, programs, topology
from support.load import Background
from support.programs import Process
from support.wait import TIMEOUT, wait_until

# The least time between two crashes of a leader, in seconds.
CRASH_INTERVAL = 3


@contextlib.contextmanager
def request(port: int, tls: ssl.SSLContext | None, method: str, path: str, body=None, **headers):
    """Sends an HTTP request with a JSON body, and yields the response."""
    if tls:
        connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=TIMEOUT, context=tls)
    else:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)
    kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
    with contextlib.closing(connection):
        text = None if body is None else json.dumps(body)
        connection.request(method, path, text, {"Content-Type": kind, **headers})
        yield connection.getresponse()


class Store:
    """Three nodes. With `certs`, they demand certificates of that authority."""

    def __init__(self, directory: pathlib.Path, certs: pathlib.Path | None = None):
        self.ports = [programs.free_port() for _ in range(3)]
        self.addresses = [f"127.0.0.1:{port}" for port in self.ports]
        members = ",".join(f"{id}={it}" for id, it in enumerate(self.addresses, start=1))
        self.nodes = []
        for id in (1, 2, 3):
            settings = {"RAFT_ID": str(id), "RAFT_MEMBERS": members}
            if certs:
                settings["ENSEMBLE_TLS_DIR"] = str(certs / f"raft-{id}")
            command = [cli.build(), "role", "raft-node"]
            self.nodes.append(Process(directory / f"raft-{id}.log", *command, **settings))
        self.tls = None
        if certs:
            self.client_files = [certs / "client" / it for it in ("ca.crt", "tls.crt", "tls.key")]
            self.tls = ssl.create_default_context(cafile=self.client_files[0])
            self.tls.load_cert_chain(*self.client_files[1:])

    @contextlib.contextmanager
    def running(self):
        """Runs the nodes during a `with` block."""
        with contextlib.ExitStack() as stack:
            for node in self.nodes:
                stack.enter_context(node)
            self.leader()
            yield self

    def call(self, index: int, path: str, **fields) -> dict:
        """Calls the JSON gateway of a node."""
        with request(self.ports[index], self.tls, "POST", f"/v3/{path}", fields) as response:
            assert response.status == 200, response.read()
            return json.load(response)

    def leader(self) -> int:
        """Waits until all nodes agree on a leader, and returns its index."""

        def agreed() -> list[int]:
            statuses = [self.call(index, "maintenance/status") for index in range(3)]
            [leader] = {status["leader"] for status in statuses}
            return [at for at, it in enumerate(statuses) if it["header"]["member_id"] == leader]

        return wait_until("the nodes agree on a leader", agreed)[0]

    def crash_leaders(self, count: int, check) -> None:
        """Kills one leader after the other. Calls `check` while it is down, and restarts it."""
        for _ in range(count):
            node = self.nodes[self.leader()]
            due = time.monotonic() + CRASH_INTERVAL
            node.kill()
            check()
            node.start()
            time.sleep(max(0, due - time.monotonic()))


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    """Three nodes in clear text."""
    with Store(tmp_path_factory.mktemp("store")).running() as running:
        yield running


@pytest.fixture
def secure_store(tmp_path):
    """Three nodes with mutual TLS."""
    cli.ensemble("certs", "--out", str(tmp_path / "certs"))
    with Store(tmp_path, tmp_path / "certs").running() as running:
        yield running


class Etcdctl:
    """Runs etcdctl against a follower."""

    def __init__(self, store: Store):
        follower = store.addresses[store.leader() - 1]
        timeouts = [f"--dial-timeout={TIMEOUT}s", f"--command-timeout={TIMEOUT}s"]
        self.command = [programs.find("etcdctl"), f"--endpoints={follower}", *timeouts]

    def __call__(self, line: str, stdin: str = "") -> list[str]:
        """The words that a command prints."""
        return topology.run(*self.command, *line.split(), stdin=stdin, ETCDCTL_API="3").split()

    def revision(self, line: str) -> int:
        """The revision of the store after a command."""
        return json.loads(" ".join(self(f"--write-out=json {line}")))["header"]["revision"]

    def background(self, log: pathlib.Path, line: str) -> Process:
        """A command that runs during a `with` block."""
        return Process(log, *self.command, *line.split(), ETCDCTL_API="3")


@pytest.fixture
def etcdctl(store) -> Etcdctl:
    return Etcdctl(store)


def test_etcdctl_reads_old_revisions_until_they_are_compacted(etcdctl):
    first = etcdctl.revision("put city/a Kazan")
    etcdctl("put city/a Porto")
    etcdctl("put city/b Lyon")
    assert etcdctl("get city/ --prefix") == ["city/a", "Porto", "city/b", "Lyon"]
    assert etcdctl("del city/ --prefix") == ["2"]
    assert etcdctl(f"get city/ --prefix --rev {first}") == ["city/a", "Kazan"]
    etcdctl(f"compaction {first + 1}")
    with pytest.raises(RuntimeError, match="required revision has been compacted"):
        etcdctl(f"get city/a --rev {first}")


def test_etcdctl_transaction_takes_the_branch_of_its_comparison(etcdctl):
    etcdctl("put door open")
    transaction = 'value("door") = "open"\n\nput door shut\n\nget door\n\n'
    assert etcdctl("txn", stdin=transaction) == ["SUCCESS", "OK"]
    assert etcdctl("txn", stdin=transaction) == ["FAILURE", "door", "shut"]


def test_etcdctl_watch_sees_the_past_and_the_expiry_of_a_lease(etcdctl, tmp_path):
    first = etcdctl.revision("put guest ann")
    with etcdctl.background(tmp_path / "watch.log", f"watch guest --rev {first}") as watch:
        # On a busy machine, a lease may expire before its put.
        wait_until(
            "a key has a lease",
            lambda: etcdctl(f"put guest bob --lease {etcdctl('lease grant 2')[1]}"),
        )
        wait_until("the key is deleted", lambda: watch.lines()[-3:] == ["DELETE", "guest", ""])
        assert watch.lines()[:-3] == ["PUT", "guest", "ann", "PUT", "guest", "bob"]


def test_etcdctl_lock_passes_to_the_next_client(etcdctl, tmp_path):
    with etcdctl.background(tmp_path / "first.log", "lock printer") as first:
        wait_until("the first client has the lock", first.lines)
        with etcdctl.background(tmp_path / "second.log", "lock printer") as second:
            queue = "get printer/ --prefix --keys-only"
            wait_until("the second client waits", lambda: len(etcdctl(queue)) == 2)
            assert second.lines() == []
            first.terminate()
            key = wait_until("the second client has the lock", second.lines)[0]
            assert etcdctl(queue) == [key]


def test_etcdctl_finds_all_members_healthy(etcdctl, store):
    members = json.loads(" ".join(etcdctl("member list --write-out=json")))["members"]
    urls = [url for member in members for url in member["clientURLs"]]
    assert sorted(urls) == [f"http://{address}" for address in store.addresses]
    # The command fails if a member is not healthy.
    etcdctl("endpoint health --cluster")
    assert etcdctl("alarm list") == []


def test_etcdctl_saves_a_snapshot_that_it_can_read(etcdctl, tmp_path):
    revision = etcdctl.revision("put saved yes")
    etcdctl(f"snapshot save {tmp_path / 'file'}")
    status = etcdctl(f"snapshot status {tmp_path / 'file'} --write-out=json")
    assert json.loads(" ".join(status))["revision"] == revision


class Kubernetes:
    """kube-apiserver, and a client for the objects of its default namespace."""

    TOKEN = "token-of-the-test"

    def __init__(self, store: Store, directory: pathlib.Path):
        program = programs.find("kube-apiserver", "install micromamba, and run scripts/tools")
        self.port = programs.free_port()
        self.tls = store.tls
        authority, certificate, key = store.client_files
        (directory / "tokens.csv").write_text(f"{self.TOKEN},test,test,system:masters\n")
        flags = {
            "etcd-servers": ",".join(f"https://{address}" for address in store.addresses),
            "etcd-cafile": authority,
            "etcd-certfile": certificate,
            "etcd-keyfile": key,
            # Watches of config maps go to the store. Secrets are listed from the server's cache,
            # which only a watch of the store keeps up to date.
            "watch-cache-sizes": "configmaps#0",
            "bind-address": "127.0.0.1",
            "advertise-address": "127.0.0.1",
            "secure-port": self.port,
            "tls-cert-file": certificate,
            "tls-private-key-file": key,
            "token-auth-file": "tokens.csv",
            "endpoint-reconciler-type": "none",
            "service-cluster-ip-range": "10.96.0.0/24",
            "service-account-issuer": "https://127.0.0.1",
            "service-account-key-file": certificate,
            "service-account-signing-key-file": key,
        }
        options = [f"--{name}={value}" for name, value in flags.items()]
        self.server = Process(directory / "kube-apiserver.log", program, *options)

    def request(self, method: str, path: str, body=None):
        """The response to a request, during a `with` block."""
        path = f"/api/v1/namespaces/default/{path}"
        return request(
            self.port, self.tls, method, path, body, Authorization=f"Bearer {self.TOKEN}"
        )

    def send(self, method: str, path: str, body=None, *, repeated: int = 200) -> dict:
        """Retries a request until it succeeds. `repeated` is the status with which the server
        rejects it if an earlier attempt has taken effect."""

        def attempt() -> dict:
            with self.request(method, path, body) as response:
                assert response.status in (200, 201, repeated), response.read()
                return json.load(response)

        return wait_until(f"{method} {path} succeeds", attempt)

    def names(self, path: str) -> set[str]:
        """The names in a list of objects."""
        return {each["metadata"]["name"] for each in self.send("GET", path)["items"]}

    def watch(self, kind: str, version: str):
        """Yields the type and the name of each event after a version, and resumes after errors."""
        while True:
            with self.request("GET", f"{kind}?watch=true&resourceVersion={version}") as response:
                assert response.status == 200, response.read()
                for event in map(json.loads, response):
                    if event["type"] != "ERROR":
                        version = event["object"]["metadata"]["resourceVersion"]
                        yield event["type"], event["object"]["metadata"]["name"]


def test_kubernetes_loses_no_object_and_no_event_while_leaders_crash(secure_store, tmp_path):
    kubernetes = Kubernetes(secure_store, tmp_path)
    changes, events = [], []
    last = ("ADDED", "last")

    def create(kind: str, name: str) -> dict:
        return kubernetes.send("POST", kind, {"metadata": {"name": name}}, repeated=409)

    def write() -> None:
        for number in itertools.takewhile(lambda _: not writer.done.is_set(), itertools.count()):
            name = f"object-{number}"
            create("secrets", name)
            create("configmaps", name)
            kubernetes.send("PATCH", f"configmaps/{name}", {"data": {"state": "changed"}})
            changes.extend([("ADDED", name), ("MODIFIED", name)])
            if number % 2:
                kubernetes.send("DELETE", f"configmaps/{name}", repeated=404)
                changes.append(("DELETED", name))

    def watch() -> None:
        events.extend(itertools.takewhile(last.__ne__, kubernetes.watch("configmaps", version)))

    def writes_continue() -> None:
        target = len(changes) + 10
        wait_until("objects are written without the old leader", lambda: len(changes) >= target)

    with kubernetes.server:
        # This succeeds once the server has created the namespace.
        create("configmaps", "first")
        version = kubernetes.send("GET", "configmaps")["metadata"]["resourceVersion"]
        writer = Background(write)
        with Background(watch):
            with writer:
                secure_store.crash_leaders(6, writes_continue)
            create("configmaps", "last")
        assert events == changes
        created = {name for kind, name in changes if kind == "ADDED"}
        deleted = {name for kind, name in changes if kind == "DELETED"}
        assert kubernetes.names("configmaps") == created - deleted | {"first", "last"}
        cache = "secrets?resourceVersion=0"
        wait_until("the cache has every secret", lambda: kubernetes.names(cache) == created)
    print(f"{len(events)} events")


class Patroni:
    """A PostgreSQL server that Patroni manages."""

    # The lease of the primary, in seconds.
    TTL = 30

    def __init__(self, name: str, store: Store, directory: pathlib.Path):
        program = programs.find("patroni", "run scripts/tools --all")
        installed = sorted(pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"))
        initdb = installed[-1] if installed else pathlib.Path(programs.find("initdb"))
        self.port = programs.free_port()
        api, database = f"127.0.0.1:{self.port}", f"127.0.0.1:{programs.free_port()}"
        files = dict(zip(("cacert", "cert", "key"), map(str, store.client_files), strict=True))
        settings = {
            "scope": "test",
            "name": name,
            "etcd3": {"hosts": store.addresses, "protocol": "https", **files},
            "restapi": {"listen": api, "connect_address": api},
            "bootstrap": {
                "dcs": {"ttl": self.TTL, "loop_wait": 1, "retry_timeout": 10},
                "initdb": ["no-sync", {"auth": "trust"}],
            },
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "bin_dir": str(initdb.parent),
                "data_dir": str(directory / name),
                "pgpass": str(directory / f"{name}.pgpass"),
                "authentication": {it: {"username": it} for it in ("superuser", "replication")},
                "basebackup": {"checkpoint": "fast"},
                "parameters": {"unix_socket_directories": "", "fsync": "off"},
            },
        }
        # JSON is also YAML.
        (directory / f"{name}.yaml").write_text(json.dumps(settings))
        # PostgreSQL rejects root. In a user namespace, root has another id and keeps its files.
        user = ["unshare", "--map-user=nobody", "--map-group=65534"] if os.geteuid() == 0 else []
        self.process = Process(directory / f"{name}.log", *user, program, f"{name}.yaml")

    @contextlib.contextmanager
    def running(self, role: str):
        """Runs the server during a `with` block, which starts when it has this role."""
        with self.process:
            try:
                wait_until(f"the server is a {role}", lambda: self.has_role(role))
                yield self
            finally:
                # PostgreSQL would survive SIGKILL.
                with contextlib.suppress(subprocess.TimeoutExpired):
                    self.process.terminate()

    def has_role(self, role: str) -> bool:
        """Whether the server runs as a `primary` or as a `replica`."""
        with request(self.port, None, "GET", f"/{role}") as response:
            return response.status == 200


def test_patroni_keeps_its_primary_while_leaders_crash(secure_store, tmp_path):
    first, second = (Patroni(name, secure_store, tmp_path) for name in ("first", "second"))

    def leader_key() -> dict:
        key = base64.b64encode(b"/service/test/leader").decode()
        [pair] = secure_store.call(secure_store.leader(), "kv/range", key=key)["kvs"]
        return pair

    def roles_remain() -> None:
        # Patroni's loop runs once a second, so it meets the dead node.
        time.sleep(2)
        assert first.has_role("primary") and second.has_role("replica")

    with first.running("primary"), second.running("replica"):
        before = leader_key()
        # Twice as long as the lease, so that it expires unless it is renewed.
        secure_store.crash_leaders(2 * Patroni.TTL // CRASH_INTERVAL, roles_remain)
        assert leader_key() == before
        assert [line for line in first.process.lines() if "demot" in line.lower()] == []
