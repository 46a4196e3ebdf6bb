"""Controls the containers of the Compose files. Run as a program, it removes all of them."""

import contextlib
import functools
import json
import os
import pathlib
import re
import signal
import subprocess
from collections.abc import Iterable

ROOT = pathlib.Path(__file__).resolve().parents[3]
# A project name of its own, so that containers of the user are not affected.
PROJECT = "ensemble-e2e"
os.environ["COMPOSE_PROJECT_NAME"] = PROJECT
PROCESSES = ["A", "B", "C", "D", "E", "F"]
# Every system with end-to-end tests.
SYSTEMS = sorted(
    {path.parts[-3] for path in ROOT.glob("services/*/tests/e2e")} - {"console", "maelstrom"}
)
# The label of containers that are in no Compose file.
EXTRA_LABEL = f"{PROJECT}=extra"
# The timeout of a command, in seconds. Only a command that hangs takes so long.
TIMEOUT = 600
# The timeout of a command that compiles everything, in seconds.
BUILD_TIMEOUT = 3000
WINDOWS = "x86_64-pc-windows-gnu"
# The published ports that outgoing connections could use too.
PORTS = "50051-50147"
RESERVED = pathlib.Path("/proc/sys/net/ipv4/ip_local_reserved_ports")


@contextlib.contextmanager
def reserved_ports():
    """Keeps outgoing connections off the published ports. Docker cannot start a container while a
    connection has its port, nor for a minute afterwards, and clients open thousands of them."""
    before = RESERVED.read_text().strip()
    reserve(",".join(filter(None, [before, PORTS])))
    try:
        yield
    finally:
        reserve(before)


@contextlib.contextmanager
def reserved_subnet():
    """Keeps Docker from giving a default network the subnet 192.168.0.0/20, which contains the
    overlay's addresses. Docker 20.10 hands out its 31 subnets in turn, even to the same project."""
    name, subnet = f"{PROJECT}-reserved", "--subnet=192.168.15.252/30"
    # This fails if the network exists already, or if another network serves the same purpose.
    run("docker", "network", "create", "--internal", subnet, name, check=False)
    try:
        yield
    finally:
        run("docker", "network", "rm", name, check=False)


def reserve(ports: str) -> None:
    """Reserves only these ports, unless the settings of the kernel are read-only."""
    with contextlib.suppress(OSError):
        RESERVED.write_text(f"{ports}\n")


def service_of(process: str) -> str:
    """The service of a process, such as `overlay-a`."""
    return f"overlay-{process.lower()}"


def run(
    *arguments: str,
    timeout: float = TIMEOUT,
    check: bool = True,
    stdin: str = "",
    **environment: str,
) -> str:
    """Runs a command in the repository, and returns its output. With `check` it must succeed."""
    result = subprocess.run(
        arguments,
        capture_output=True,
        text=True,
        timeout=timeout,
        env={**os.environ, **environment},
        input=stdin,
        cwd=ROOT,
    )
    if result.returncode != 0 and check:
        tail = "\n".join((result.stdout + result.stderr).strip().splitlines()[-25:])
        raise RuntimeError(f"{' '.join(arguments)}: exit code {result.returncode}:\n{tail}")
    return result.stdout


def compose(*arguments: str, timeout: float = TIMEOUT, **environment: str) -> str:
    """Runs `docker compose`."""
    return run("docker", "compose", *arguments, timeout=timeout, **environment)


def file(system: str) -> tuple[str, str]:
    """The options of `docker compose` that select the file of a system."""
    return "--file", "compose.yaml" if system == "overlay" else f"services/{system}/compose.yaml"


def build(*systems: str) -> None:
    """Builds the images of these systems, with the consoles for Kubernetes and for Compose."""
    run("scripts/images", *systems, "console", timeout=BUILD_TIMEOUT)
    for system in systems:
        compose(*file(system), "build", "console")


def down(selection: Iterable[str], *options: str) -> None:
    """Runs `docker compose down`."""
    arguments = [*selection, "down", *options]
    try:
        compose(*arguments)
    except RuntimeError as error:
        if "has active endpoints" not in str(error):
            raise
        label = f"label=com.docker.compose.project={PROJECT}"
        listed = run("docker", "network", "ls", "--format", "{{.Name}}", "--filter", label)
        for name in listed.split():
            disconnect_removed_containers(name)
        compose(*arguments)


def disconnect_removed_containers(network: str) -> None:
    """Docker 20 can keep the endpoint of a container that was killed, started and removed in quick
    succession. Its network cannot be removed until the endpoint is disconnected by force."""
    endpoints = json.loads(run("docker", "network", "inspect", network))[0]["Containers"]
    exist = run("docker", "ps", "--all", "--format", "{{.Names}}").split()
    for name in {endpoint["Name"] for endpoint in endpoints.values()}.difference(exist):
        print(f"  {network} still has an endpoint of the removed {name}")
        run("docker", "network", "disconnect", "--force", network, name)


@functools.cache
def config(*options: str) -> dict:
    """A Compose file with its variables replaced, by default the overlay's."""
    return json.loads(compose(*options, "config", "--format", "json"))


@functools.cache
def addresses() -> dict[str, tuple[str, int]]:
    """Host and port of each process."""
    text = config()["services"]["overlay-a"]["environment"]["OVERLAY_ADDRESSES"]
    found = re.findall(r"(\w+)=([\d.]+):(\d+)", text)
    return {name: (host, int(port)) for name, host, port in found}


def port(process: str) -> int:
    """The port of a process, published on loopback under the same number."""
    return addresses()[process][1]


def container(service: str) -> str:
    """The container of a service."""
    return f"{PROJECT}-{service}-1"


def inspect(service: str) -> dict:
    """The output of `docker inspect` for a service."""
    return json.loads(run("docker", "inspect", container(service)))[0]


def pid(service: str) -> int:
    """The process id of a running container."""
    found = inspect(service)["State"]["Pid"]
    if not found:
        raise RuntimeError(f"{service} is not running")
    return found


def healthy(services: Iterable[str]) -> bool:
    """Runs the health check of each service, and raises if one fails. Docker runs the same check,
    but only every few seconds."""
    for name in services:
        test = inspect(name)["Config"]["Healthcheck"]["Test"]
        run("docker", "exec", container(name), *test[1:])
    return True


def assert_exited_cleanly(services: Iterable[str]) -> None:
    """Asserts that all these services have exited with code 0."""
    for name in services:
        state = inspect(name)["State"]
        assert (state["Status"], state["ExitCode"]) == ("exited", 0), name


def kill(process_id: int) -> None:
    """Kills a process. Docker restarts it, unlike after `docker kill`."""
    os.kill(process_id, signal.SIGKILL)


def container_logs(name: str, *options: str) -> list[str]:
    """The log of a container, stdout and stderr."""
    result = subprocess.run(
        ["docker", "logs", *options, name],
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        timeout=TIMEOUT,
    )
    if result.returncode != 0:
        raise RuntimeError(f"no log of {name}: {result.stdout}")
    return result.stdout.splitlines()


def logs(service: str) -> list[str]:
    """The log of a service."""
    return container_logs(container(service))


def last_logs() -> str:
    """The state of all containers of this project, and the last lines of each."""
    options = ["--all", "--filter", f"name=^{PROJECT}-", "--format", "{{.Names}}: {{.Status}}"]
    found = []
    for row in sorted(run("docker", "ps", *options, check=False).splitlines()):
        found.append(f"── {row}")
        # The container may be gone by now.
        with contextlib.suppress(RuntimeError):
            lines = container_logs(row.partition(":")[0], "--tail", "20")
            found += [f"  {line[:400]}" for line in lines]
    return "\n".join(found)


def network(name: str = "overlay") -> str:
    """A network of the project."""
    return f"{PROJECT}_{name}"


def disconnect_host(host: str) -> None:
    """Disconnects a host from the network."""
    run("docker", "network", "disconnect", network(), container(host))


def reconnect_host(host: str) -> None:
    """Connects a host again, with its old address."""
    address = config()["services"][host]["networks"]["overlay"]["ipv4_address"]
    run(
        "docker", "network", "connect", "--ip", address, "--alias", host, network(), container(host)
    )


def leftovers(word: str = "") -> list[str]:
    """Containers, networks and volumes of this project with this word in their names."""
    label = f"label=com.docker.compose.project={PROJECT}"
    found = []
    for kind, *options in (
        ["container", "--all", "--format", "{{.Names}}"],
        ["network", "--format", "{{.Name}}"],
        ["volume", "--format", "{{.Name}}"],
    ):
        listed = run("docker", kind, "ls", *options, "--filter", label)
        found += [f"{kind} {name}" for name in listed.split() if word in name]
    return found


def remove() -> None:
    """Removes all containers, networks and volumes."""
    remove_extra()
    # Given only the project's name, Compose finds the containers of all systems by their labels.
    down(["--project-name", PROJECT], "--volumes", "--timeout", "5")


def remove_extra() -> None:
    """Removes the containers that are in no Compose file."""
    label = f"label={EXTRA_LABEL}"
    found = run("docker", "container", "ls", "--all", "--quiet", "--filter", label).split()
    if found:
        run("docker", "rm", "--force", "--volumes", *found)


if __name__ == "__main__":
    remove()
