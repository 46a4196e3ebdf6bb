"""Runs the pods of a manifest as Docker containers, with the same image, environment, user, names,
probes and rights. So the checks need no cluster."""

import json
import pathlib
import re
import tempfile
from collections.abc import Callable

import manifests
import rpc
import topology
from harness import expect, removing, until

NETWORK = f"{topology.PROJECT}-pods"
SUBNET = "10.244.77"


def alive(overlay: pathlib.Path, lives: "Callable[[Pods], str]") -> str:
    """Calls a function with the pods of an overlay, and removes them afterwards."""
    topology.remove_extra()
    topology.command("docker", "network", "create", "--subnet", f"{SUBNET}.0/24", NETWORK)
    with (
        tempfile.TemporaryDirectory(prefix="ensemble-pods-") as folder,
        removing(topology.remove_extra),
    ):
        return lives(Pods(manifests.render(overlay), pathlib.Path(folder)))


class Pods:
    """The pods of one StatefulSet, or of one Deployment."""

    def __init__(self, resources: list[dict], volumes: pathlib.Path):
        self.volumes = volumes
        self.apply(resources)

    def apply(self, resources: list[dict]) -> None:
        """Uses these resources for all pods that start from now on."""
        self.set = manifests.workloads(resources)[0]
        self.spec = manifests.pod(self.set)
        self.container = self.spec["containers"][0]
        self.service = self.set["spec"].get("serviceName", self.set["metadata"]["name"])

    @classmethod
    def beside(cls, overlay: pathlib.Path) -> "Pods":
        """The pods of another overlay, without volumes, in the same network."""
        return cls(manifests.render(overlay), pathlib.Path("/nowhere"))

    def name(self, ordinal: int) -> str:
        """The name of a pod."""
        return f"{self.set['metadata']['name']}-{ordinal}"

    def docker_name(self, ordinal: int) -> str:
        """The name of its container."""
        return f"{topology.PROJECT}-pod-{self.name(ordinal)}"

    def environment(self, ordinal: int) -> dict[str, str]:
        """The variables of a pod, with references replaced."""
        fields = {"metadata.name": self.name(ordinal)}
        found: dict[str, str] = {}
        for each in self.container["env"]:
            source = each.get("valueFrom", {})
            if source.get("secretKeyRef", {}).get("optional"):
                continue
            if source:
                found[each["name"]] = fields[source["fieldRef"]["fieldPath"]]
            else:
                known = dict(found)
                found[each["name"]] = re.sub(
                    r"\$\((\w+)\)", lambda name, known=known: known[name[1]], each["value"]
                )
        return found

    def volume(self, ordinal: int, claim: str) -> pathlib.Path:
        """A folder like a newly formatted disk that belongs to the group of the pod."""
        path = self.volumes / f"{claim}-{self.name(ordinal)}"
        if not path.exists():
            (path / "lost+found").mkdir(parents=True, mode=0o700)
            topology.command("chown", f"0:{self.spec['securityContext']['fsGroup']}", str(path))
            path.chmod(0o2775)
        return path

    def secret(self, name: str) -> pathlib.Path:
        """The folder with the files of a secret."""
        return self.volumes / name

    def start(self, ordinal: int, last: int) -> None:
        """Starts a pod. `last` is the last byte of its address."""
        address, security = f"{SUBNET}.{last}", self.spec["securityContext"]
        port = self.container["ports"][0]["containerPort"]
        secrets = {it["name"]: it["secret"]["secretName"] for it in self.spec.get("volumes", [])}
        mounts = []
        for each in self.container.get("volumeMounts", []):
            name = each["name"]
            source = self.secret(secrets[name]) if name in secrets else self.volume(ordinal, name)
            mounts.append(f"{source}:{each['mountPath']}")
        options = {
            "--name": self.docker_name(ordinal),
            "--label": topology.EXTRA,
            "--hostname": self.name(ordinal),
            "--network": NETWORK,
            "--network-alias": f"{self.name(ordinal)}.{self.service}",
            "--ip": address,
            "--publish": f"127.0.0.1::{port}",
            "--user": f"{security['runAsUser']}:{security['runAsGroup']}",
            "--cap-drop": "ALL",
            "--security-opt": "no-new-privileges:true",
            "--memory": self.container["resources"]["limits"]["memory"].removesuffix("i"),
        }
        words = [word for pair in options.items() for word in pair]
        words += ["--network-alias", self.service]
        words += [word for each in mounts for word in ("--volume", each)]
        for name, value in self.environment(ordinal).items():
            words += ["--env", f"{name}={value}"]
        image = self.container["image"]
        topology.command("docker", "run", "--detach", "--read-only", *words, image)

    def stop(self, ordinal: int) -> None:
        """Stops a pod as Kubernetes does. It must end without an error. Its volume remains."""
        name, grace = self.docker_name(ordinal), self.spec["terminationGracePeriodSeconds"]
        topology.command("docker", "stop", "--time", str(grace), name)
        code = topology.command("docker", "inspect", "--format", "{{.State.ExitCode}}", name)
        expect(int(code) == 0, f"{self.name(ordinal)} ends with {code}")
        topology.command("docker", "rm", name)

    def crash(self, *ordinals: int) -> None:
        """Kills the processes of these pods at the same time."""
        names = [self.docker_name(each) for each in ordinals]
        topology.command("docker", "kill", *names)

    def revive(self, ordinal: int) -> None:
        """Restarts the process in a pod."""
        topology.command("docker", "start", self.docker_name(ordinal))

    def port(self, ordinal: int) -> int:
        """The published port of a pod."""
        name = self.docker_name(ordinal)
        found = json.loads(topology.command("docker", "inspect", name))[0]
        return int(next(iter(found["NetworkSettings"]["Ports"].values()))[0]["HostPort"])

    def passes(self, ordinal: int, probe: str) -> bool:
        """Whether a probe of a pod succeeds."""
        probe = self.container[probe]
        try:
            if "grpc" in probe:
                return rpc.serves(self.port(ordinal), probe["grpc"].get("service", ""))
            topology.command("docker", "exec", self.docker_name(ordinal), *probe["exec"]["command"])
        except RuntimeError:
            return False
        return True

    def ready(self, ordinal: int) -> int:
        """Waits until a pod is ready, and returns its port."""
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            name = self.name(ordinal)
            until(f"{probe} of {name} passes", lambda it=probe: self.passes(ordinal, it))
        return self.port(ordinal)

    def logs(self, ordinal: int) -> str:
        """The whole log of a pod."""
        return topology.command("docker", "logs", self.docker_name(ordinal))
