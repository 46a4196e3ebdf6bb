"""Makes images from the programs of this machine, so that nothing is compiled or pulled."""

import contextlib
import json
import pathlib
import re
import tempfile

from support import topology


@contextlib.contextmanager
def files_of(image: str):
    """Yields an empty directory, which becomes the root of this image after the `with` block."""
    with tempfile.TemporaryDirectory() as directory:
        root = pathlib.Path(directory, "root")
        root.mkdir()
        yield root
        topology.run("tar", "-C", str(root), "--mode=a+rX", "-cf", f"{root}.tar", ".")
        topology.run("docker", "import", "--change", "ENV PATH=/bin", f"{root}.tar", image)


def copy_program(program: pathlib.Path, to: pathlib.Path, root: pathlib.Path) -> None:
    """Copies a program without its symbols, and its libraries to their paths below `root`."""
    to.parent.mkdir(parents=True, exist_ok=True)
    topology.run("strip", "-o", str(to), str(program))
    libraries = re.findall(r"/\S+", topology.run("ldd", str(program)))
    topology.run("cp", "--dereference", "--parents", *libraries, str(root))


def import_roles(image: str, directory: pathlib.Path) -> None:
    """Makes an image that replaces the stage `compile` of docker/Dockerfile, from the binaries of
    the roles in a directory."""
    metadata = json.loads(topology.run("cargo", "metadata", "--no-deps", "--format-version=1"))
    targets = [target for package in metadata["packages"] for target in package["targets"]]
    roles = [target["name"] for target in targets if "/src/bin/" in target["src_path"]]
    with files_of(image) as root:
        (root / "data").mkdir()
        (root / "libraries").mkdir()
        for role in roles:
            copy_program(directory / role, root / "roles" / role, root / "libraries")
