"""Builds and checks the images."""

import io
import json
import subprocess
import tarfile
import time

import cli
import topology
from harness import LONGEST_BUILD, check, expect

# An image above this size contains something by mistake, such as debug information.
LIMIT_BYTES = 25_000_000
LABELS = ["title", "description", "source", "version", "revision", "created", "licenses"]
# They run commands, which need a shell.
WITH_SHELL = {"ensemble/task-worker"}
USER = "65532:65532"


def images() -> list[str]:
    """The images of all services."""
    services = topology.description(*topology.OURS)["services"].values()
    return sorted({service["image"] for service in services})


def inspected() -> dict[str, dict]:
    """What Docker knows about each image."""
    found = json.loads(topology.command("docker", "image", "inspect", *images()))
    return dict(zip(images(), found, strict=True))


@check("images: a second build without changes creates the same images", phase="start")
def built() -> str:
    started = time.monotonic()
    topology.compose(*topology.OURS, "build", "--quiet", seconds=LONGEST_BUILD)
    first = time.monotonic() - started
    before = {image: found["Id"] for image, found in inspected().items()}
    started = time.monotonic()
    topology.compose(*topology.OURS, "build", "--quiet", seconds=LONGEST_BUILD)
    again = time.monotonic() - started
    after = {image: found["Id"] for image, found in inspected().items()}
    expect(after == before, f"{before} became {after}")
    return f"{first:.0f} s, again {again:.1f} s"


@check("the command line is built", phase="start")
def command_line() -> None:
    """Before all other checks, because a compiler would slow down the containers."""
    cli.built()


@check("images: each is small, has labels, and runs without root", phase="start")
def described() -> str:
    sizes = []
    for image, found in inspected().items():
        size, config = found["Size"], found["Config"]
        sizes.append(f"{image.partition('/')[2]} {size / 1e6:.2f} MB")
        expect(size <= LIMIT_BYTES, f"{image} has {size} bytes, more than {LIMIT_BYTES}")
        expect(config["User"] == USER, f"{image} runs as {config['User']!r}")
        expect(config["Entrypoint"] == ["/role"], f"{image} starts {config['Entrypoint']}")
        for label in LABELS:
            label = f"org.opencontainers.image.{label}"
            expect(config["Labels"].get(label), f"{image} has no label {label}")
        title = config["Labels"]["org.opencontainers.image.title"]
        expect(f"ensemble/{title}" == image, f"{image} has the title {title}")
    return ", ".join(sizes)


@check(
    "images: each contains one binary, and no other file except a shell for commands",
    phase="start",
)
def empty() -> None:
    for image in images():
        saved = subprocess.run(
            ["docker", "save", image], check=True, capture_output=True, timeout=topology.TIMEOUT
        )
        with tarfile.open(fileobj=io.BytesIO(saved.stdout)) as outer:
            manifest = json.load(outer.extractfile("manifest.json"))
            layers = [outer.extractfile(name).read() for name in manifest[0]["Layers"]]
        held, folders = set(), {}
        for layer in layers:
            with tarfile.open(fileobj=io.BytesIO(layer)) as inner:
                folders |= {entry.name.strip("/"): entry.uid for entry in inner if entry.isdir()}
                held |= {entry.name for entry in inner if entry.isfile()}
        expected = {"role"}
        if image in WITH_SHELL:
            expected.add("bin/busybox")
            folders.pop("bin")
        expect(held == expected, f"{image} contains {sorted(held)}")
        # A new volume gets the owner of these folders.
        owned = {"data": 65532, "secrets": 65532}
        expect(folders == owned, f"{image} contains the folders {folders}")
