"""Validates the Kubernetes manifests, without a cluster."""

import pathlib
import re

import pytest

from support import manifests, topology

pytestmark = pytest.mark.kubernetes


@pytest.mark.parametrize(
    "components",
    [(), ("collector", "hosted-collector", "tls", "tls-optional", "textbook", "openshift")],
    ids=["plain", "components"],
)
@pytest.mark.parametrize("overlay_path", manifests.overlays(), ids=lambda path: path.name)
def test_manifests_are_valid(overlay_path, components):
    resources, versions = manifests.render(overlay_path, *components), manifests.versions()
    assert resources
    # A field that both the oldest and the newest version have is in all versions between them.
    assert manifests.problems(resources, [versions[0], versions[-1]]) == []


@pytest.mark.parametrize("system", topology.SYSTEMS)
def test_address_for_clients_outlives_the_pods(system):
    services = manifests.of_kind(manifests.render(pathlib.Path("k8s/overlays", system)), "Service")
    (spec,) = [each["spec"] for each in services if each["metadata"]["name"] == system]
    assert "clusterIP" not in spec, "DNS caches keep the addresses of deleted pods"


@pytest.mark.parametrize("system", ["chord", "multicast", "raft", "tokenring"])
def test_quorum_members_restart_further_apart_than_dns_caches_last(system):
    (workload,) = manifests.workloads(manifests.render(pathlib.Path("k8s/overlays", system)))
    container = manifests.pod(workload)["containers"][0]
    probe = container["readinessProbe"]
    until_ready = (probe["successThreshold"] - 1) * probe["periodSeconds"]
    until_stopped = container["lifecycle"]["preStop"]["sleep"]["seconds"]
    assert until_ready + workload["spec"].get("minReadySeconds", 0) + until_stopped > 30


@pytest.mark.parametrize(
    "name", ["chord", "gossip", "multicast", "raft", "tasks-master", "tokenring"]
)
def test_drain_evicts_one_replica_at_a_time(name):
    resources = manifests.render(pathlib.Path("k8s/overlays", name.removesuffix("-master")))
    (budget,) = manifests.of_kind(resources, "PodDisruptionBudget")
    (workload,) = manifests.selected(resources, budget["spec"]["selector"]["matchLabels"])
    assert workload["metadata"]["name"] == name
    # With `minAvailable` instead, a system that is scaled down to one pod would block the drain.
    assert budget["spec"]["maxUnavailable"] == 1


@pytest.mark.parametrize("field", ["namePrefix", "nameSuffix"])
def test_renaming_fails_with_a_clear_message(field):
    others = map(pathlib.Path, ["k8s/certificates", "k8s/components/collector/manifests"])
    for directory in [*manifests.overlays(), *others]:
        with pytest.raises(RuntimeError, match=f"Ensemble does not support {field}"):
            manifests.kustomize(directory, **{field: "staging"})


def test_only_raft_and_the_console_have_their_own_certificates():
    secrets = {
        workload["metadata"]["name"]: volume["secret"]["secretName"]
        for overlay in manifests.overlays()
        for workload in manifests.workloads(manifests.render(overlay, "tls", "tls-optional"))
        for volume in manifests.pod(workload)["volumes"]
        if volume["name"] == "tls"
    }
    own = {name: secret for name, secret in secrets.items() if secret != "ensemble-tls"}
    assert own == {"raft": "ensemble-tls-raft", "console": "ensemble-tls-console"}


def test_no_resource_belongs_to_two_overlays():
    owners: dict[str, pathlib.Path] = {}
    for overlay in manifests.overlays():
        for resource in manifests.render(overlay):
            name = manifests.name_of(resource)
            assert owners.setdefault(name, overlay) == overlay, name


@pytest.mark.parametrize("overlay_path", manifests.overlays(), ids=lambda path: path.name)
def test_certificates_have_the_names_of_all_services_and_peers(overlay_path):
    services = manifests.of_kind(manifests.render(overlay_path), "Service")
    names = {each["metadata"]["name"] for each in services}
    text = manifests.kustomize(overlay_path).replace("$(POD_NAMESPACE)", "ensemble")
    names |= {f"*{domain}" for domain in re.findall(r"(\.[a-z.-]+):\d+", text)}
    resources = manifests.render(pathlib.Path("k8s/certificates"))
    certificates = {each["spec"].get("secretName"): each["spec"] for each in resources}
    for secret in ("ensemble-tls", "ensemble-tls-raft", "ensemble-tls-console"):
        assert names - set(certificates[secret]["dnsNames"]) == set()


# The console stores its own spans directly, and ignores the variable.
@pytest.mark.parametrize(
    "overlay_path",
    [path for path in manifests.overlays() if path.name != "console"],
    ids=lambda path: path.name,
)
@pytest.mark.parametrize(("components", "scheme"), [((), "http"), (("tls",), "https")])
def test_every_pod_of_a_system_sends_spans_to_the_console(overlay_path, components, scheme):
    console = manifests.render(pathlib.Path("k8s/overlays/console"))
    (config_map,) = manifests.of_kind(console, "ConfigMap")
    for workload in manifests.workloads(manifests.render(overlay_path, *components)):
        urls = [
            config_map["data"][variable["valueFrom"]["configMapKeyRef"]["key"]]
            for variable in manifests.pod(workload)["containers"][0]["env"]
            if variable["name"] == "ENSEMBLE_CONSOLE_URL"
        ]
        assert urls == [f"{scheme}://console:4317"]


def test_collector_has_the_same_configuration_as_under_compose():
    copy = topology.ROOT / "k8s/components/collector/manifests/config.yaml"
    assert copy.read_text() == (topology.ROOT / "docker/collector.yaml").read_text()
