"""Runs the pods of a manifest as Docker containers, with the same image, environment, user, names,
probes and privileges. So the tests need no cluster."""

import json
import pathlib
import re

from support import manifests, rpc, topology
from support.wait import wait_until

NETWORK = f"{topology.PROJECT}-pods"
SUBNET = "10.244.77"


class Pods:
    """The pods of one StatefulSet, or of one Deployment."""

    def __init__(self, resources: list[dict], volumes: pathlib.Path):
        self.volumes = volumes
        self.apply(resources)

    def apply(self, resources: list[dict]) -> None:
        """Uses these resources for all pods that start from now on."""
        self.workload = manifests.workloads(resources)[0]
        self.spec = manifests.pod(self.workload)
        self.container = self.spec["containers"][0]
        self.service = self.workload["spec"].get("serviceName", self.workload["metadata"]["name"])

    def name(self, ordinal: int) -> str:
        """The name of a pod."""
        return f"{self.workload['metadata']['name']}-{ordinal}"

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
        """A directory like a newly formatted disk that belongs to the group of the pod."""
        path = self.volumes / f"{claim}-{self.name(ordinal)}"
        if not path.exists():
            (path / "lost+found").mkdir(parents=True, mode=0o700)
            topology.run("chown", f"0:{self.spec['securityContext']['fsGroup']}", str(path))
            path.chmod(0o2775)
        return path

    def secret(self, name: str) -> pathlib.Path:
        """The directory with the files of a secret."""
        return self.volumes / name

    def start(self, ordinal: int, octet: int) -> None:
        """Starts a pod. `octet` is the last byte of its address."""
        address, security = f"{SUBNET}.{octet}", self.spec["securityContext"]
        port = self.container["ports"][0]["containerPort"]
        secrets = {it["name"]: it["secret"]["secretName"] for it in self.spec.get("volumes", [])}
        mounts = []
        for each in self.container.get("volumeMounts", []):
            name = each["name"]
            source = self.secret(secrets[name]) if name in secrets else self.volume(ordinal, name)
            mounts.append(f"{source}:{each['mountPath']}")
        options = {
            "--name": self.docker_name(ordinal),
            "--label": topology.EXTRA_LABEL,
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
        topology.run("docker", "run", "--detach", "--read-only", *words, image)

    def stop(self, ordinal: int) -> None:
        """Stops a pod as Kubernetes does. It must exit with 0. Its volume remains."""
        name, grace = self.docker_name(ordinal), self.spec["terminationGracePeriodSeconds"]
        topology.run("docker", "stop", "--time", str(grace), name)
        code = topology.run("docker", "inspect", "--format", "{{.State.ExitCode}}", name)
        assert int(code) == 0, f"the exit code of {self.name(ordinal)}"
        topology.run("docker", "rm", name)

    def crash(self, *ordinals: int) -> None:
        """Kills the processes of these pods at the same time."""
        names = [self.docker_name(each) for each in ordinals]
        topology.run("docker", "kill", *names)

    def restart(self, ordinal: int) -> None:
        """Restarts the process in a pod."""
        topology.run("docker", "start", self.docker_name(ordinal))

    def port(self, ordinal: int) -> int:
        """The published port of a pod."""
        name = self.docker_name(ordinal)
        found = json.loads(topology.run("docker", "inspect", name))[0]
        return int(next(iter(found["NetworkSettings"]["Ports"].values()))[0]["HostPort"])

    def probe_passes(self, ordinal: int, probe: str) -> bool:
        """Whether a probe of a pod succeeds."""
        probe = self.container[probe]
        try:
            if "grpc" in probe:
                return rpc.is_serving(self.port(ordinal), probe["grpc"].get("service", ""))
            topology.run("docker", "exec", self.docker_name(ordinal), *probe["exec"]["command"])
        except RuntimeError:
            return False
        return True

    def wait_until_ready(self, ordinal: int) -> int:
        """Waits until a pod is ready, and returns its port."""
        for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
            name = self.name(ordinal)
            wait_until(f"{probe} of {name} passes", lambda it=probe: self.probe_passes(ordinal, it))
        return self.port(ordinal)

    def logs(self, ordinal: int) -> str:
        """The whole log of a pod."""
        return topology.run("docker", "logs", self.docker_name(ordinal))
