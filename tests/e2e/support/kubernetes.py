"""Uses the cluster that KUBECONFIG names, only in namespaces that the tests create."""

import contextlib
import functools
import json
import os
import pathlib
import secrets
import shlex
import shutil
import sys

import yaml

from support import cli, image, manifests, programs, topology
from support.wait import TIMEOUT, wait_until

KUBECTL = f"{sys.prefix}/bin/kubectl"
OWN_PODS = "--selector=app.kubernetes.io/part-of=ensemble"
USER = 65532


def loader() -> str | None:
    """The command that copies images from Docker into the cluster."""
    if command := os.environ.get("E2E_LOAD_IMAGES"):
        return command
    context = topology.run(KUBECTL, "config", "current-context").strip()
    if context.startswith("kind-"):
        return f"kind load docker-image --name {context.removeprefix('kind-')}"
    return None


def load_programs(name: str, *paths: pathlib.Path) -> str:
    """Loads an image with a shell and these programs and directories of this machine, so that the
    cluster pulls nothing. Returns its name."""
    reference = f"localhost/ensemble-e2e/{name}:dev"
    with image.files_of(reference) as root:
        for each in ("bin", "etc"):
            (root / each).mkdir()
        (root / "etc/passwd").write_text(f"test:x:{USER}:{USER}::/pod-files:/bin/sh\n")
        for path in [*(pathlib.Path("/bin", it) for it in ("sh", "sleep", "cat")), *paths]:
            if path.is_dir():
                shutil.copytree(path, f"{root}{path}", symlinks=True)
                continue
            # At the same path, because a program may look for its files from there.
            image.copy_program(path, pathlib.Path(f"{root}{path}"), root)
            if not (link := root / "bin" / path.name).exists():
                link.symlink_to(path)
    try:
        topology.run(*shlex.split(loader()), reference)
    finally:
        topology.run("docker", "rmi", reference)
    return reference


@functools.cache
def client_image() -> str:
    """An image with the command line."""
    return load_programs("client", cli.build())


def assign_user(pod: dict, user: int) -> None:
    """Admits a pod as OpenShift's default policy does: the pod must not choose its ids, and gets an
    arbitrary user in the root group."""
    assigned = {"runAsUser": user, "runAsGroup": 0, "fsGroup": user}
    for part in [pod, *pod["containers"]]:
        assert not assigned.keys() & part["securityContext"].keys()
    pod["securityContext"] |= assigned


class Namespace:
    """A namespace with a random name."""

    def __init__(self, directory: pathlib.Path):
        self.name = f"{topology.PROJECT}-{secrets.token_hex(3)}"
        self.directory = directory
        # The user that the platform assigns to all pods, as OpenShift does.
        self.assigned_user: int | None = None

    def kubectl(self, *arguments: str, **options) -> str:
        """Runs kubectl in this namespace."""
        return topology.run(KUBECTL, "--namespace", self.name, *arguments, **options)

    def get(self, *arguments: str) -> dict:
        """The result of `kubectl get`."""
        return json.loads(self.kubectl("get", *arguments, "--output=json"))

    def create(self) -> None:
        """Creates the namespace, which admits only unprivileged pods."""
        self.kubectl("create", "namespace", self.name)
        label = "pod-security.kubernetes.io/enforce=restricted"
        self.kubectl("label", "namespace", self.name, label)

    def delete(self) -> None:
        """Deletes the namespace with all that is in it."""
        self.kubectl("delete", "namespace", self.name, "--ignore-not-found")

    def localize(self, names: str) -> str:
        """Moves DNS names from the namespace `ensemble` into this one."""
        return names.replace(".ensemble", f".{self.name}")

    def apply(self, system: str, *components: str) -> None:
        """Applies the overlay of a system."""
        overlay = pathlib.Path("k8s/overlays", system)
        if self.assigned_user:
            resources = manifests.render(overlay, *components, "openshift")
            for workload in manifests.workloads(resources):
                assign_user(manifests.pod(workload), self.assigned_user)
        else:
            resources = manifests.render(overlay, *components)
        self.kubectl("apply", "--filename=-", stdin=yaml.safe_dump_all(resources))

    def pods(self) -> list[str]:
        """The pods of all systems, including those that are stopping."""
        return self.kubectl("get", "pods", OWN_PODS, "--output=name").split()

    def unfinished(self) -> set[str]:
        """What is not yet as the workloads specify it."""
        items, found = self.get("statefulsets,deployments,pods", OWN_PODS)["items"], set()
        for each in items:
            name, metadata = manifests.name_of(each), each["metadata"]
            if "deletionTimestamp" in metadata:
                found.add(f"{name} is stopping")
            elif each["kind"] != "Pod":
                counts = ("replicas", "readyReplicas", "updatedReplicas")
                wanted = dict.fromkeys(counts, each["spec"]["replicas"])
                wanted["observedGeneration"] = metadata["generation"]
                actual = {key: each["status"].get(key, 0) for key in wanted}
                if actual != wanted:
                    found.add(f"{name} has {actual}")
        return found

    def wait_until_ready(self) -> None:
        """Waits until all pods are current and ready. Each step of a rollout has its own timeout,
        because each pod may wait for a DNS cache."""
        seen = []
        while state := self.unfinished():
            seen.append(state)
            wait_until(f"progress after {state}", lambda: self.unfinished() not in seen, 2)

    def start_pod(
        self, name: str, image: str, script: str, labels: dict[str, str], claim: str = ""
    ) -> None:
        """Starts a pod that runs a script, and can write to /pod-files, which may be a claim."""
        files = {"persistentVolumeClaim": {"claimName": claim}} if claim else {"emptyDir": {}}
        container = {
            "name": name,
            "image": image,
            "imagePullPolicy": "Never",
            "command": ["sh", "-ec", script],
            "workingDir": "/pod-files",
            "securityContext": manifests.HARDENED,
            "volumeMounts": [{"name": "files", "mountPath": "/pod-files"}],
        }
        user = {"runAsNonRoot": True, "runAsUser": USER, "fsGroup": USER}
        low_ports = {"sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}]}
        spec = {
            "containers": [container],
            "enableServiceLinks": False,
            "securityContext": {**user, **low_ports, "seccompProfile": {"type": "RuntimeDefault"}},
            "terminationGracePeriodSeconds": 1,
            "volumes": [{"name": "files", **files}],
        }
        metadata = {"name": name, "labels": labels}
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
        wait_until("pods have an account", lambda: self.get("serviceaccount/default"), 1)
        self.kubectl("create", "--filename=-", stdin=json.dumps(pod))
        self.kubectl("wait", f"pod/{name}", "--for=condition=Ready", f"--timeout={TIMEOUT}s")

    def start_client(self, *systems: str) -> None:
        """Starts the pod for `shell`, which the network policies of these systems admit."""
        labels = {f"ensemble/{system}-client": "true" for system in systems}
        self.start_pod("client", client_image(), "sleep infinity", labels)

    def shell(self, script: str, stdin: str = "") -> str:
        """Runs a script in the client's pod."""
        return self.kubectl("exec", "--stdin", "client", "--", "sh", "-ec", script, stdin=stdin)

    def start_postgres(self) -> str:
        """Starts Debian's PostgreSQL in a pod, and returns its URL."""
        installed = pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb")
        initdb = pathlib.Path(programs.find(str(max(installed, default="initdb"))))
        data = map(pathlib.Path, ["/usr/share/postgresql", "/usr/share/zoneinfo"])
        files = [initdb, initdb.with_name("postgres"), initdb.parents[1] / "lib", *data]
        script = """initdb --auth=trust --no-sync --encoding=UTF8 --locale=C data
            echo host all all all trust >>data/pg_hba.conf
            postgres -D data -h '*' -k '' -c fsync=off -c jit=off"""
        self.start_pod("postgres", load_programs("postgres", *files), script, {})
        return f"postgres://test@{self.host_of('postgres')}/postgres"

    def host_of(self, pod: str) -> str:
        """The IP address of a pod, as it is written in a URL."""
        address = self.get(f"pod/{pod}")["status"]["podIP"]
        return f"[{address}]" if ":" in address else address

    @contextlib.contextmanager
    def port_forward(self, target: str, port: int):
        """Forwards a free port during a `with` block, and yields it."""
        local = programs.free_port()
        command = [KUBECTL, "--namespace", self.name, "port-forward", target, f"{local}:{port}"]
        with programs.Process(self.directory / f"{local}.log", *command, **os.environ) as process:
            wait_until("the port is forwarded", lambda: "Forwarding" in "".join(process.lines()))
            yield local

    def last_logs(self) -> str:
        """The state of the pods, the warnings about them, and the last lines of each."""
        commands = [
            ["get", "pods", "--output=wide"],
            ["events", "--types=Warning"],
            ["logs", OWN_PODS, "--prefix", "--tail=12", "--ignore-errors"],
        ]
        text = "".join(self.kubectl(*command, check=False) for command in commands)
        return "\n".join(line[:400] for line in text.splitlines())
