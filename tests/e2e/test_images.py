"""Tests the images."""

import io
import json
import os
import subprocess
import tarfile

import pytest

from support import cli, console, manifests, topology
from support.wait import wait_until

# An image above this size contains something by mistake, such as debug information.
MAX_BYTES = 50_000_000
LABELS = ["title", "description", "source", "version", "revision", "created", "licenses"]
# These images run commands, which need a shell.
WITH_SHELL = {"localhost/ensemble/task-worker:dev"}


@pytest.fixture(autouse=True)
def optimized_images(request) -> None:
    if not request.config.getoption("--all"):
        pytest.skip("optimized-images: add --all to build the images that users get")
    request.getfixturevalue("images")


def inspect_images() -> dict[str, dict]:
    """The output of `docker image inspect` for each image."""
    names = sorted(manifests.own_images())
    details = json.loads(topology.run("docker", "image", "inspect", *names))
    return dict(zip(names, details, strict=True))


def layers(image: str) -> list[bytes]:
    """The tar archive of each layer."""
    saved = subprocess.run(["docker", "save", image], check=True, capture_output=True)
    with tarfile.open(fileobj=io.BytesIO(saved.stdout)) as archive:
        manifest = json.load(archive.extractfile("manifest.json"))
        return [archive.extractfile(name).read() for name in manifest[0]["Layers"]]


@pytest.mark.timeout(topology.BUILD_TIMEOUT, func_only=True)
def test_second_build_without_changes_creates_the_same_images():
    before = {image: details["Id"] for image, details in inspect_images().items()}
    topology.build(*topology.SYSTEMS)
    assert {image: details["Id"] for image, details in inspect_images().items()} == before


def test_build_creates_the_command_line():
    assert os.access(cli.build(), os.X_OK)


def test_every_image_is_small_has_labels_and_runs_without_root():
    for image, details in inspect_images().items():
        size, config = details["Size"], details["Config"]
        print(f"{image}: {size / 1e6:.2f} MB")
        assert size <= MAX_BYTES, image
        assert config["User"] == "65532:65532", image
        assert config["Entrypoint"] == ["/role"], image
        for label in LABELS:
            assert config["Labels"].get(f"org.opencontainers.image.{label}"), image
        role = config["Labels"]["org.opencontainers.image.title"]
        assert image == f"localhost/ensemble/{role}:dev"


def test_every_image_contains_only_its_binary_and_at_most_a_shell():
    for image in sorted(manifests.own_images()):
        files, owners = set(), {}
        for layer in layers(image):
            with tarfile.open(fileobj=io.BytesIO(layer)) as archive:
                owners |= {entry.name.strip("/"): entry.uid for entry in archive if entry.isdir()}
                files |= {entry.name for entry in archive if entry.isfile()}
        expected = {"role"}
        if image in WITH_SHELL:
            expected.add("bin/busybox")
            owners.pop("bin")
        assert files == expected, image
        # A new volume gets the owner of these directories.
        assert owners == {"data": 65532, "secrets": 65532}, image


@pytest.mark.timeout(topology.BUILD_TIMEOUT, func_only=True)
def test_console_warns_about_a_system_that_it_lacks_and_can_be_shared(containers):
    def start(system: str, **environment: str) -> set[str]:
        """Starts a system, and returns the systems that the console has afterwards."""
        topology.compose(*topology.file(system), "up", "--detach", "--wait", **environment)
        return {each["system"] for each in console.log_in().call("/systems")}

    assert start("text") == {"text"}
    assert start("primes") == {"primes"}
    warning = "text is running, but this console was built without it"
    wait_until("the console warns", lambda: warning in "".join(topology.logs("console")))
    assert start("primes", CONSOLE_SYSTEMS="primes-text") == {"primes", "text"}
