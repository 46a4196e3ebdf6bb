"""Runs every command of the READMEs."""

import contextlib
import json
import os
import pathlib
import re
import shutil
import signal
import stat
import subprocess
import sys
import tempfile

import cli
import manifests
import pods
import topology
from harness import LONGEST_CHECK, PATIENCE, CheckFailed, check, expect, removing, until

ROOT = pathlib.Path.cwd()
# The files that the commands need.
FILES = [
    "README.md",
    "LICENSE",
    "compose.yaml",
    ".env",
    "scripts/start_macos.sh",
    "scripts/stop_all.sh",
    *map(str, pathlib.Path().glob("services/*/*.json")),
]
# The first command of the README. It runs the only default member of the workspace.
RUN = "cargo run --release"
# .ci/run runs this command.
TEST = "cargo test --workspace"
# The word after `sh` in a block of commands. Blocks without one need a running topology.
TAGS = [
    "",
    "install",
    "first",
    "test",
    "two-machines",
    "two-machines-docker",
    "docker",
    "tls",
    "collector",
    "grpcurl",
    "kubernetes",
]
# Blocks of a system's README. They start and stop the system themselves.
SYSTEMS = sorted(path.parent.name for path in ROOT.glob("services/*/README.md"))
# Two network namespaces that simulate machines, with the addresses in the README.
MACHINES = {"ensemble-e2e-1": "10.0.0.1", "ensemble-e2e-2": "10.0.0.2"}


def readme() -> str:
    """The text of all READMEs."""
    paths = [ROOT / "README.md", *(ROOT / f"services/{name}/README.md" for name in SYSTEMS)]
    return "\n".join(path.read_text() for path in paths)


def blocks() -> list[tuple[str, str]]:
    """Tag and text of each block of commands."""
    return re.findall(r"^```sh ?([\w-]*)\n(.*?)^```$", readme(), re.MULTILINE | re.DOTALL)


def of(tag: str) -> list[str]:
    """The texts of the blocks with a tag."""
    return [text for found, text in blocks() if found == tag]


@contextlib.contextmanager
def folder():
    """A temporary folder for the commands, with `ensemble` and `grpcurl`."""
    with tempfile.TemporaryDirectory(prefix="ensemble-readme-") as name:
        path = pathlib.Path(name)
        for file in FILES:
            (path / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / file, path / file)
        (path / "target").mkdir()
        (path / "target/release").symlink_to(ROOT / cli.PROGRAM.parent)
        tools = path / "bin"
        tools.mkdir()
        (tools / "ensemble").symlink_to(ROOT / cli.PROGRAM)
        grpcurl = tools / "grpcurl"
        program = ROOT / "scripts/e2e.d/grpcurl.py"
        grpcurl.write_text(f'#!/bin/sh\nexec {sys.executable} {program} "$@"\n')
        grpcurl.chmod(grpcurl.stat().st_mode | stat.S_IXUSR)
        yield path


def environment(path: pathlib.Path) -> dict[str, str]:
    """The environment of a command in the temporary folder."""
    built = ROOT / cli.PROGRAM.parent
    return {**os.environ, "PATH": f"{path}/bin:{built}:{os.environ['PATH']}"}


def shell(path: pathlib.Path, text: str, *before: str) -> str:
    """Runs a block of commands, and fails if one of them fails."""
    # A shorter proof is the same command, and tests/binary/prove.rs checks every system.
    text = re.sub(r"^(ensemble test \w+)$", r"\1 --for 3s", text, flags=re.MULTILINE)
    # So is a longer deadline: after a crash, a busy machine needs more than the usual five seconds.
    text = re.sub(r"\bensemble (multicast|raft) ", rf"ensemble \1 --timeout {PATIENCE} ", text)
    # Another node has 300 ms to take over, which a busy machine may miss.
    text = re.sub(r"^(ensemble raft .*transfer)$", r"\1 || \1 || \1", text, flags=re.MULTILINE)
    result = subprocess.run(
        [*before, "bash", "-euc", "shopt -s expand_aliases\n" + text],
        cwd=path,
        env=environment(path),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=LONGEST_CHECK,
    )
    expect(result.returncode == 0, f"{text}exit code {result.returncode}: {result.stdout[-1500:]}")
    return result.stdout


@contextlib.contextmanager
def running(path: pathlib.Path, command: str, *before: str):
    """Runs a command until the end of the block, interrupts it, and checks its exit code. Adds its
    output to every error."""
    with tempfile.TemporaryFile("w+") as screen:
        process = subprocess.Popen(
            [*before, "bash", "-c", f"exec env {command}"],
            cwd=path,
            env=environment(path),
            stdin=subprocess.DEVNULL,
            stdout=screen,
            stderr=subprocess.STDOUT,
        )

        def printed() -> str:
            screen.seek(0)
            return f"{command} printed: {screen.read()[-1500:]}"

        try:
            yield process
        except Exception as error:
            raise CheckFailed(f"{error}\n{printed()}") from error
        finally:
            if process.poll() is None:
                process.send_signal(signal.SIGINT)
            code = process.wait(PATIENCE)
        expect(code == 0, f"exit code {code}; {printed()}")


@check("readme: all blocks of commands are tested")
def knows_all() -> str:
    unknown = {tag for tag, _ in blocks()} - {*TAGS, *SYSTEMS, *(f"{it}-docker" for it in SYSTEMS)}
    expect(not unknown, f"unknown tags: {', '.join(unknown)}")
    missing = [tag for tag in TAGS if not of(tag)]
    expect(not missing, f"missing tags: {', '.join(missing)}")
    return f"{len(blocks())} blocks"


@check("readme: the commands work on one machine", phase="end")
def on_one_machine() -> str:
    plain = of("")
    expect(plain[0].strip() == RUN, f"the first command must be {RUN}")
    expect(of("test")[0].strip() == TEST, f"the test command must be {TEST}")
    metadata = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    [member] = json.loads(topology.command(*metadata))["workspace_default_members"]
    expect("/services/ensemble#" in member, f"{RUN} runs {member}")
    cli.built()
    with folder() as path:
        with running(path, "ensemble") as process:
            serves = "ensemble ps && ensemble health && ensemble overlay forward hello"
            until(
                "all services are healthy and linked",
                lambda: process.poll() is not None or shell(path, serves),
            )
            expect(process.poll() is None, f"{RUN} exited with {process.poll()}")
            # The last block stops everything.
            for text in [*plain[1:-1], *of("grpcurl"), plain[-1]]:
                shell(path, text)
            process.wait(PATIENCE)
        tags = ["first", "tls", *SYSTEMS]
        for text in [text for tag in tags for text in of(tag)]:
            shell(path, text)
    return f"{len(plain) + sum(len(of(tag)) for tag in tags)} blocks"


@check("readme: the commands work on two machines", phase="end")
def on_two_machines() -> None:
    first, second = of("two-machines")
    names = list(MACHINES)
    for name in names:
        # An earlier run may have left it.
        topology.command("ip", "netns", "delete", name, fails=True)
    with contextlib.ExitStack() as stack:
        for name in names:
            topology.command("ip", "netns", "add", name)
            stack.callback(topology.command, "ip", "netns", "delete", name)
        link = ["link", "add", "cable", "netns", names[0], "type", "veth"]
        topology.command("ip", *link, "peer", "name", "cable", "netns", names[1])
        for name, address in MACHINES.items():
            topology.command("ip", "-n", name, "address", "add", f"{address}/24", "dev", "cable")
            topology.command("ip", "-n", name, "link", "set", "lo", "up")
            topology.command("ip", "-n", name, "link", "set", "cable", "up")
        inside = [["ip", "netns", "exec", name] for name in names]
        paths = [stack.enter_context(folder()) for _ in names]
        commands = [text.strip() for text in (first, second)]
        stack.enter_context(running(paths[0], commands[0], *inside[0]))
        # The script of the second machine stands for its command.
        script = commands[1].replace("ensemble up --host 2", "scripts/start_macos.sh")
        stack.callback(shell, paths[1], "scripts/stop_all.sh\n", *inside[1])
        shell(paths[1], f"{script}\n", *inside[1])
        forward = re.search(r"`(ensemble overlay forward --at 10[^`]+)`", readme())[1]
        for path, before in zip(paths, inside, strict=True):
            until(
                "the response is complete",
                lambda p=path, b=before: shell(p, forward + "\n", *b),
            )


@check("readme: the commands work with Docker on two machines", phase="end")
def with_docker_on_two_machines() -> None:
    """Each machine is the network of a container, which is removed like a pod."""
    machines = [f"{topology.PROJECT}-machine-{number}" for number in (1, 2)]

    def moved(text: str) -> str:
        return text.replace("10.0.0.", f"{pods.SUBNET}.")

    subnet = ["--subnet", moved("10.0.0.0/24"), "--gateway", moved("10.0.0.254")]
    with removing(topology.remove):
        topology.command("docker", "network", "create", *subnet, pods.NETWORK)
        for machine, address in zip(machines, MACHINES.values(), strict=True):
            place = ["--network", pods.NETWORK, "--ip", moved(address)]
            run = ["docker", "run", "--detach", "--label", topology.EXTRA]
            topology.command(*run, "--name", machine, *place, "ensemble/host")
        for machine, text in zip(machines, of("two-machines-docker"), strict=True):
            text = moved(text).replace("up --build", "up --build --detach --wait")
            shell(ROOT, f"export MACHINE=container:{machine}\n{text}")
        forward = re.search(r"`(ensemble overlay forward --at 10[^`]+)`", readme())[1]
        until("the response is complete", lambda: shell(ROOT, moved(forward) + "\n"))


@check("readme: the commands work with Docker", phase="end")
def with_docker() -> None:
    with removing(topology.remove):
        for text in [*of("docker"), *(text for it in SYSTEMS for text in of(f"{it}-docker"))]:
            shell(ROOT, text)
        moved = re.search(r"`(OVERLAY_SUBNET=[^`]+ docker compose) up --build`", readme())[1]
        shell(ROOT, f"{moved} up --build --detach --wait\n{moved} down\n")
    with folder() as path:
        [override] = re.findall(r"^```yaml override\n(.*?)^```$", readme(), re.M | re.DOTALL)
        (path / "compose.override.yaml").write_text(override)
        config = json.loads(shell(path, "docker compose --profile raft config --format json\n"))
        nodes = [it for name, it in config["services"].items() if name.startswith("raft-")]
        expect(all("RAFT_HEARTBEAT_MS" in it["environment"] for it in nodes), f"{nodes}")
    # The public images may be unreachable, so the configuration is only validated.
    for text in of("collector"):
        shell(ROOT, text.replace("up --build", "config --quiet"))
    # There is no cluster, so only the existence of the overlays is checked.
    for text in of("kubernetes"):
        found = [pathlib.Path(each) for each in re.findall(r"apply -k (\S+)", text)]
        expect(found, f"no `apply -k` in {text}")
        for overlay in found:
            expect(overlay in manifests.overlays(), f"there is no overlay {overlay}")
