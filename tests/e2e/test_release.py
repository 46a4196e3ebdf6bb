"""Tests the files of scripts/manifests, which deploy a release without the repository."""

import pathlib
import re

import pytest

from support import cli, topology

REGISTRY, TAG = "registry.invalid/owner/repository", "1.2.3"


@pytest.fixture(scope="module")
def files(tmp_path_factory) -> pathlib.Path:
    directory = tmp_path_factory.mktemp("release")
    topology.run("scripts/manifests", REGISTRY, TAG, str(directory))
    return directory


@pytest.fixture(scope="module")
def published() -> set[str]:
    """The names under which scripts/images pushes the images."""
    roles = re.findall(r"([\w-]+):dev", topology.run("scripts/images", "--no-build"))
    return {f"{REGISTRY}/{role}:{TAG}" for role in roles}


def test_every_system_has_a_manifest_that_pulls_only_published_images(files, published):
    for system in [*topology.SYSTEMS, "console"]:
        text = (files / f"{system}.yaml").read_text()
        images = set(re.findall(r"\bimage: (\S+)", text))
        assert images, system
        assert images <= published, system
        assert "imagePullPolicy: Never" not in text, system


def test_compose_archive_needs_no_compiler_and_no_other_file(files, published, tmp_path):
    topology.run("tar", "-xf", str(files / "ensemble-compose.tar.gz"), "-C", str(tmp_path))
    services = {}
    for file in (tmp_path / "ensemble-compose").rglob("compose.yaml"):
        services |= topology.config("--file", str(file), "--profile", "*")["services"]
    assert published <= {service.get("image") for service in services.values()}
    for name, service in services.items():
        assert "pull_policy" not in service, name
        assert not service.get("image", "").startswith("localhost/"), name
        assert "mem_limit" in service, name
        if build := service.get("build"):
            # The collectors only add their configuration to a public image.
            for copied in re.findall(r"COPY \S+ (\S+)", build["dockerfile_inline"]):
                assert pathlib.Path(build["context"], copied).exists(), name


def test_command_line_knows_the_roles_of_the_compose_archive(files, tmp_path):
    topology.run("tar", "-xf", str(files / "ensemble-compose.tar.gz"), "-C", str(tmp_path))
    for system, node in [("overlay", "overlay-f"), ("raft", "raft-5")]:
        file, certs = tmp_path / "ensemble-compose" / topology.file(system)[1], tmp_path / system
        cli.ensemble("--file", str(file), "certs", "--out", str(certs))
        assert {"console", node} <= {path.name for path in certs.iterdir()}
