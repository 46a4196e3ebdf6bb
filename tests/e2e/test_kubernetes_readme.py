"""Runs the commands of README.md and k8s/README.md in a real cluster, in namespaces of its own."""

import contextlib
import re
import shlex
import shutil
import sys

import pytest

from support import cli, manifests, markdown, topology
from support.kubernetes import Namespace
from support.prometheus import fetch
from support.topology import ROOT
from support.wait import wait_until

TEXT = (ROOT / "k8s/README.md").read_text()
INTRODUCTION, *PARTS = TEXT.split("\n## ")
SECTIONS = {part.partition("\n")[0]: part for part in PARTS if markdown.blocks(part)}
DATABASE = "postgres://USER:PASSWORD@HOST/NAME"
PORT_FORWARD = re.compile(r"kubectl .* port-forward (\S+) (\d+)( &)?")
PRELUDE = f"""
export PATH={shlex.quote(f"{cli.PROGRAM.parent}:{sys.prefix}/bin")}:$PATH ETCDCTL_API=3
"""

pytestmark = pytest.mark.kubernetes


def commands(text: str, tag: str = "") -> list[str]:
    """The commands of the blocks with a tag."""
    blocks = [block.commands for block in markdown.blocks(text) if block.tag == tag]
    return "".join(blocks).replace("\\\n", "").splitlines()


FIRST_COMMANDS = commands((ROOT / "README.md").read_text(), "kubernetes")


def run(namespace: Namespace, lines: list[str]) -> None:
    """Runs commands beside a copy of k8s/, with this namespace and with free ports."""
    shutil.copytree(ROOT / "k8s", namespace.directory / "k8s", dirs_exist_ok=True)
    names = namespace.directory / "k8s/certificates/names.yaml"
    names.write_text(namespace.localize(names.read_text()))
    replacements, variables = {"namespace ensemble": f"namespace {namespace.name}"}, {}

    def bash(line: str) -> str:
        for old, new in replacements.items():
            line = line.replace(old, new)
        script = f"{PRELUDE}cd {shlex.quote(str(namespace.directory))}\n{line}"
        return topology.run("bash", "-euc", script, **variables)

    with contextlib.ExitStack() as forwards:
        for line in lines:
            if DATABASE in line:
                replacements[DATABASE] = namespace.start_postgres()
            if match := PORT_FORWARD.fullmatch(line):
                port = forwards.enter_context(namespace.port_forward(match[1], int(match[2])))
                replacements[f"127.0.0.1:{match[2]}"] = f"127.0.0.1:{port}"
            elif match := re.match(r"export (\w+)=", line):
                variables[match[1]] = bash(f'{line}\nprintf %s "${match[1]}"')
            elif line.startswith("scripts/images"):
                # The fixture has built and loaded all images.
                topology.run(*line.replace("--kind", "--no-build").split())
            elif line.startswith(("ensemble", "etcdctl")):
                # DNS caches may hide new pods from each other for a while.
                wait_until(line, lambda it=line: bash(it) is not None, 1)
            else:
                bash(line)


@pytest.mark.smoke
def test_every_overlay_is_applied_after_its_images_are_loaded():
    pattern = r"scripts/images (\w+) --kind\nkubectl .* apply -k k8s/overlays/\1\n"
    assert set(re.findall(pattern, TEXT)) == {path.name for path in manifests.overlays()}


@pytest.mark.smoke
def test_every_command_is_in_a_block_that_a_test_runs():
    assert {block.tag for block in markdown.blocks(TEXT)} == {"", "cert-manager", "jaeger"}
    assert "`kubectl --namespace" not in TEXT
    # Any other command would change a namespace that the tests do not own.
    tagged = commands(TEXT, "cert-manager") + commands(TEXT, "jaeger")
    for line in commands(TEXT) + tagged + FIRST_COMMANDS:
        assert line.count("kubectl") == line.count("namespace ensemble"), line


@pytest.mark.smoke
def test_raft_and_chord_run_with_the_commands_of_the_first_readme(namespace):
    # The commands create it again.
    namespace.delete()
    assert FIRST_COMMANDS
    run(namespace, FIRST_COMMANDS)
    for system, port in [("raft", 50071), ("chord", 50081)]:
        forward = f"kubectl --namespace ensemble port-forward service/{system} {port}"
        run(namespace, [forward, f"ensemble {system} --endpoints 127.0.0.1:{port} put key value"])


@pytest.mark.parametrize("title", SECTIONS, ids=lambda title: title.lower().replace(" ", "-"))
def test_commands_of_a_section_succeed(namespace, title):
    # The introduction creates it again.
    namespace.delete()
    run(namespace, commands(INTRODUCTION + SECTIONS[title]))


def test_raft_starts_with_certificates_from_cert_manager(namespace):
    if "cert-manager.io/v1" not in namespace.kubectl("api-versions").split():
        pytest.skip("cert-manager: install it in the cluster")
    run(namespace, commands(TEXT, "cert-manager"))
    namespace.apply("raft", "tls")
    namespace.wait_until_ready()


def test_jaeger_shows_a_raft_trace_with_the_public_images(public_images, namespace):
    namespace.apply("raft")
    namespace.start_client("raft")
    run(namespace, commands(TEXT, "jaeger"))
    namespace.wait_until_ready()
    with namespace.port_forward("service/jaeger", 16686) as port:

        def has_a_trace_of_all_nodes() -> bool:
            namespace.shell("ensemble raft --endpoints raft:50071 put city Kazan")
            traces = fetch(f"http://127.0.0.1:{port}/api/traces", service="raft-node")["data"]
            return any(len(trace["processes"]) == 3 for trace in traces)

        wait_until("Jaeger has a trace of all nodes", has_a_trace_of_all_nodes, 1)
