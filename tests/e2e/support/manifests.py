"""Validates the Kubernetes manifests against the schemas of the API and additional rules.

The API server accepts a StatefulSet with an invalid pod template, and reports errors only when it
creates the pods. The rules find such errors earlier.
"""

import functools
import os
import pathlib
import re
import sys
import tempfile

import kubernetes_validate
import yaml
from kubernetes_validate import SchemaNotFoundError, ValidationError

from support import topology

# The oldest supported version of Kubernetes.
OLDEST = (1, 30)
# The address of a pod of a StatefulSet: set, ordinal, headless Service and port.
POD = re.compile(r"([a-z][a-z-]*)-(\d+)\.([a-z-]+)(?:\.\$\(POD_NAMESPACE\)\.svc)?:(\d+)")
# The required security context of every container.
HARDENED = {
    "allowPrivilegeEscalation": False,
    "readOnlyRootFilesystem": True,
    "capabilities": {"drop": ["ALL"]},
}


def overlays() -> list[pathlib.Path]:
    """All overlays, relative to the repository."""
    files = topology.ROOT.glob("k8s/overlays/*/kustomization.yaml")
    return sorted(file.parent.relative_to(topology.ROOT) for file in files)


def render(overlay: pathlib.Path, *components: str) -> list[dict]:
    """The resources of an overlay with these components, as `kubectl apply -k` sends them."""
    return [each for each in yaml.safe_load_all(kustomize(overlay, *components)) if each]


@functools.cache
def kustomize(overlay: pathlib.Path, *components: str, **fields: str) -> str:
    """The YAML of an overlay with these components, and these other fields of a kustomization."""
    with tempfile.TemporaryDirectory() as directory:
        root = os.path.relpath(topology.ROOT, os.path.realpath(directory))
        kustomization = {
            "resources": [f"{root}/{overlay}"],
            "components": [f"{root}/k8s/components/{each}" for each in components],
            **fields,
        }
        pathlib.Path(directory, "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
        return topology.run(f"{sys.prefix}/bin/kubectl", "kustomize", directory)


@functools.cache
def versions() -> list[str]:
    """The supported versions of Kubernetes that have schemas."""
    known = kubernetes_validate.utils.all_versions()
    return [each for each in known if tuple(map(int, each.split(".")[:2])) >= OLDEST]


@functools.cache
def own_images() -> set[str]:
    """The images that scripts/images builds."""
    return set(topology.run("scripts/images", "--no-build").split())


def public_images() -> set[str]:
    """The images that the collector profile pulls."""
    profile = (topology.ROOT / "docker/shared.yaml").read_text()
    return set(re.findall(r"(?:FROM|image:) (\S+)", profile))


def problems(resources: list[dict], releases: list[str]) -> list[str]:
    """All problems, with the schemas of these versions of Kubernetes."""
    return [
        *schema_problems(resources, releases),
        *reference_problems(resources),
        *rule_problems(resources),
    ]


def schema_problems(resources: list[dict], releases: list[str]) -> list[str]:
    """Violations of the schemas of these versions."""
    found = []
    for each in resources:
        for version in releases:
            try:
                kubernetes_validate.validate(each, version, strict=True)
            except (ValidationError, SchemaNotFoundError) as error:
                found.append(f"{name_of(each)}: Kubernetes {version}: {error.message}")
    return found


def name_of(resource: dict) -> str:
    """Kind and name."""
    return f"{resource['kind']} {resource['metadata']['name']}"


def of_kind(resources: list[dict], *kinds: str) -> list[dict]:
    """The resources of these kinds."""
    return [each for each in resources if each["kind"] in kinds]


def workloads(resources: list[dict]) -> list[dict]:
    """The resources that create pods."""
    return of_kind(resources, "StatefulSet", "Deployment", "DaemonSet", "Job")


def labels(workload: dict) -> dict[str, str]:
    """The labels of its pods."""
    return workload["spec"]["template"]["metadata"].get("labels", {})


def pod(workload: dict) -> dict:
    """The specification of its pods."""
    return workload["spec"]["template"]["spec"]


def replicas(resources: list[dict], workload: dict) -> int:
    """The number of its pods after the first `kubectl apply`."""
    for each in of_kind(resources, "HorizontalPodAutoscaler"):
        if each["spec"]["scaleTargetRef"]["name"] == workload["metadata"]["name"]:
            return each["spec"]["minReplicas"]
    return workload["spec"].get("replicas", 1)


def selected(resources: list[dict], selector: dict) -> list[dict]:
    """The workloads whose pods have all these labels. An empty selector selects none here."""
    return [
        it for it in workloads(resources) if selector and selector.items() <= labels(it).items()
    ]


def ports(workload: dict) -> dict[str | int, int]:
    """The ports of its containers, by name and by number."""
    found: dict[str | int, int] = {}
    for container in pod(workload)["containers"]:
        for port in container.get("ports", []):
            found[port["containerPort"]] = port["containerPort"]
            if "name" in port:
                found[port["name"]] = port["containerPort"]
    return found


def reference_problems(resources: list[dict]) -> list[str]:
    """References to missing pods, ports and Services, and fixed namespaces."""
    found = []
    for each in resources:
        if each["kind"] == "Namespace" or "namespace" in each["metadata"]:
            found.append(f"{name_of(each)}: must not set a namespace")
        missing = {"app.kubernetes.io/part-of"} - each["metadata"].get("labels", {}).keys()
        found += [f"{name_of(each)}: has no label {label}" for label in missing]
    for each in of_kind(resources, "Service"):
        found += [f"{name_of(each)}: {it}" for it in service_problems(resources, each)]
    for each in workloads(resources):
        found += [f"{name_of(each)}: {it}" for it in workload_problems(resources, each)]
    for each in of_kind(resources, "PodDisruptionBudget", "NetworkPolicy"):
        spec = each["spec"]
        selector = spec.get("selector") or spec.get("podSelector") or {}
        chosen = selected(resources, selector.get("matchLabels", {}))
        if not chosen:
            found.append(f"{name_of(each)}: selects no pod")
        for rule in spec.get("ingress", []):
            for port in rule.get("ports", []):
                if not all(port["port"] in ports(it) for it in chosen):
                    found.append(f"{name_of(each)}: there is no port {port['port']}")
    return found


def service_problems(resources: list[dict], service: dict) -> list[str]:
    """Problems of the selector and the ports of a Service."""
    chosen = selected(resources, service["spec"].get("selector", {}))
    found = [] if chosen else ["selects no pod"]
    for port in service["spec"]["ports"]:
        target = port.get("targetPort", port["port"])
        for workload in chosen:
            if target not in ports(workload):
                found.append(f"{name_of(workload)} has no port {target}")
    return found


def workload_problems(resources: list[dict], workload: dict) -> list[str]:
    """Problems of a workload's selector, Services and ports."""
    spec, found = workload["spec"], []
    if not spec["selector"]["matchLabels"].items() <= labels(workload).items():
        found.append("its selector does not select its own pods")
    own = [
        each
        for each in of_kind(resources, "Service")
        if workload in selected(resources, each["spec"].get("selector", {}))
    ]
    if workload["kind"] == "StatefulSet":
        governing = [each for each in own if each["metadata"]["name"] == spec["serviceName"]]
        if not any(each["spec"].get("clusterIP") == "None" for each in governing):
            found.append(f"{spec['serviceName']} is not a headless Service of its pods")
        elif not governing[0]["spec"].get("publishNotReadyAddresses"):
            found.append(f"{spec['serviceName']} hides pods from each other until they are ready")
    served = {
        ports(workload).get(port.get("targetPort", port["port"]))
        for each in own
        for port in each["spec"]["ports"]
    }
    # Prometheus finds this port by its annotation, without a Service.
    annotations = spec["template"]["metadata"].get("annotations", {})
    served.add(int(annotations.get("prometheus.io/port", 0)))
    for number in set(ports(workload).values()):
        if not 1 <= number <= 65535:
            found.append(f"{number} is not a port")
        if number not in served:
            found.append(f"no Service has its port {number}")
    for container in pod(workload)["containers"]:
        for variable in container.get("env", []):
            others = unknown_pods(resources, variable.get("value", ""))
            found += [f"{variable['name']} contains {it}, which is not a pod" for it in others]
    return found


def unknown_pods(resources: list[dict], text: str) -> list[str]:
    """The addresses in a text that belong to no pod of a StatefulSet."""
    return [
        name[0]
        for name in POD.finditer(text)
        if not any(
            each["metadata"]["name"] == name[1]
            and int(name[2]) < replicas(resources, each)
            and each["spec"]["serviceName"] == name[3]
            and int(name[4]) in ports(each)
            for each in of_kind(resources, "StatefulSet")
        )
    ]


def rule_problems(resources: list[dict]) -> list[str]:
    """Violations of our own rules: security, probes, volumes and variables."""
    found = []
    for workload in workloads(resources):
        template = pod(workload)
        found += [f"{name_of(workload)}: {it}" for it in pod_problems(template)]
        claim_templates = workload["spec"].get("volumeClaimTemplates", [])
        # The API server adds these fields, and Argo CD then reports a difference.
        if not all({"apiVersion", "kind"} <= it.keys() for it in claim_templates):
            found.append(f"{name_of(workload)}: a claim template lacks apiVersion or kind")
        claims = {it["metadata"]["name"] for it in claim_templates}
        volumes = claims | {it["name"] for it in template.get("volumes", [])}
        for container in template["containers"]:
            name = f"{name_of(workload)}: container {container['name']}"
            found += [f"{name}: {it}" for it in container_problems(container)]
            mounts = {it["name"]: it["mountPath"] for it in container.get("volumeMounts", [])}
            found += [f"{name}: there is no volume {it}" for it in mounts.keys() - volumes]
            found += [f"{name}: its claim {it} is not mounted" for it in claims - mounts.keys()]
            for variable in container.get("env", []):
                directory = variable.get("value", "")
                below = any(f"{directory}/".startswith(f"{path}/") for path in mounts.values())
                if variable["name"].endswith("_DIRECTORY") and not below:
                    found.append(f"{name}: {variable['name']}={directory} is not on a volume")
    return found


def pod_problems(template: dict) -> list[str]:
    """Problems of a pod."""
    security, found = template.get("securityContext", {}), []
    if not security.get("runAsNonRoot"):
        found.append("the pod may run as root")
    if security.get("seccompProfile") != {"type": "RuntimeDefault"}:
        found.append("the pod has no seccomp profile")
    return found


def container_problems(container: dict) -> list[str]:
    """Problems of a container."""
    found, seen = [], set()
    security = container.get("securityContext", {})
    found += [
        f"{key} is not {value}" for key, value in HARDENED.items() if security.get(key) != value
    ]
    if container["image"] not in own_images() | public_images():
        found.append(f"{container['image']} is not in any Compose file")
    if "memory" not in container.get("resources", {}).get("limits", {}):
        found.append("there is no memory limit")
    for variable in container.get("env", []):
        for name in re.findall(r"\$\((\w+)\)", variable.get("value", "")):
            # A variable that refers to itself extends its value from `envFrom`.
            if name not in seen and name != variable["name"]:
                found.append(f"{variable['name']} refers to {name}, which is not set before it")
        if "0.0.0.0" in variable.get("value", ""):
            found.append(f"{variable['name']} leaves out IPv6; use [::]")
        seen.add(variable["name"])
    ports = [it["containerPort"] for it in container["ports"]]
    for kind in ("startupProbe", "livenessProbe", "readinessProbe"):
        if "grpc" in container[kind] and container[kind]["grpc"].get("port") not in ports:
            found.append(f"{kind}: must use a port of the container")
    return found
