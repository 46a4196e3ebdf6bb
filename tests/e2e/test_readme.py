"""Runs the commands of README.md, docs/*.md and the systems' READMEs, and checks their output.

The word after `sh` is the tag of a block, which selects the test that runs it. A `text output`
block directly after it must match what the commands print: see support/markdown.py.
"""

import contextlib
import functools
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess
import sys

import pytest

from support import cli, console, link, manifests, markdown, programs, topology
from support.topology import ROOT
from support.wait import TIMEOUT, wait_until

SYSTEM_READMES = sorted(ROOT.glob("services/*/README.md"))
MANUALS = sorted(ROOT.glob("services/*/OPERATIONS.md"))
DOCUMENTS = [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md")), *SYSTEM_READMES, *MANUALS]
TEXT = "\n".join(path.read_text() for path in DOCUMENTS)
BLOCKS = markdown.blocks(TEXT)
# The files that the commands need.
FILES = [
    "README.md",
    "LICENSE",
    "docs/running.md",
    "compose.yaml",
    "scripts/start_macos.sh",
    "scripts/stop_all.sh",
    *(path.relative_to(ROOT) for path in ROOT.glob("services/*/operations/*")),
    *(path.relative_to(ROOT) for path in ROOT.glob("services/*/*.json")),
    *(path.relative_to(ROOT) for path in ROOT.glob("services/*/compose.yaml")),
    *(path.relative_to(ROOT) for path in ROOT.glob("docker/*.yaml")),
]
# The first block without a tag. It runs the only default member of the workspace. The other blocks
# without a tag need the topology that it starts.
RUN = "cargo run"
# .ci/run runs this command.
TEST = "cargo test --workspace"
# Blocks with these tags are not run as they are written, so their output cannot be checked.
# `cargo test` runs those with the tag "lesson".
ADAPTED_TAGS = [
    "path",
    "test",
    "lesson",
    "two-machines",
    "two-machines-docker",
    "collector",
    "kubernetes",
]
REQUIRED_TAGS = ["", "first", "compose", "etcd", "faults", "docker", "tls", "grpcurl", "own-model"]
REQUIRED_TAGS += ADAPTED_TAGS
# The blocks of a system's README start and stop the system themselves.
SYSTEM_TAGS = [path.parent.name for path in SYSTEM_READMES]
SYSTEM_DOCKER_TAGS = [f"{system}-docker" for system in SYSTEM_TAGS]
# Two network namespaces that simulate machines, with their documented addresses.
MACHINES = {"ensemble-e2e-1": "10.0.0.1", "ensemble-e2e-2": "10.0.0.2"}


def tagged(tag: str) -> list[markdown.Block]:
    """The blocks with a tag."""
    return [block for block in BLOCKS if block.tag == tag]


def inline(pattern: str) -> str:
    """The first inline code that matches a regular expression."""
    match = re.search(f"`({pattern})`", TEXT)
    assert match, f"no document contains `{pattern}`"
    return match[1]


class Terminal:
    """Runs commands in a directory, with `ensemble` on the PATH."""

    def __init__(self, directory: pathlib.Path, namespace: str | None = None):
        self.directory = directory
        self.prefix = ["ip", "netns", "exec", namespace] if namespace else []

    def options(self) -> dict:
        """The options of a subprocess."""
        path = f"{cli.PROGRAM.parent}:{sys.prefix}/bin:{os.environ['PATH']}"
        # A terminal on another machine has another cluster.
        home = pathlib.Path(os.environ["ENSEMBLE_HOME"]) / self.directory.name
        return {
            "cwd": self.directory,
            "env": {**os.environ, "PATH": path, "NO_COLOR": "1", "ENSEMBLE_HOME": str(home)},
            "stdin": subprocess.DEVNULL,
            "stderr": subprocess.STDOUT,
        }

    def run(self, commands: str, *, in_terminal: bool = False) -> str:
        """Runs commands that must all succeed, and returns their output. In a terminal they print
        for people instead of scripts, and only the standard output is returned."""
        # A short fault test is enough, because the Rust tests run one for every system.
        commands = re.sub(r"(?m)^(ensemble test \w+)$", r"\1 --quick", commands)
        # The project of the user must stay as it is.
        commands = commands.replace("compose -p ensemble ", f"compose -p {topology.PROJECT} ")
        # After a crash, a busy machine needs more than the default timeout of five seconds.
        request = r"\b(ensemble (multicast|raft)) (?!recover )"
        commands = re.sub(request, rf"\1 --timeout {TIMEOUT} ", commands)
        # The new leader has 300 ms to take over, which a busy machine may miss.
        commands = re.sub(r"(?m)^(ensemble raft .*transfer)$", r"\1 || \1 || \1", commands)
        if re.search(r"\bgrpcurl ", commands):
            programs.find("grpcurl")
        if re.search(r"\betcdctl ", commands):
            timeouts = f"--dial-timeout={TIMEOUT}s --command-timeout={TIMEOUT}s"
            etcdctl = f"ETCDCTL_API=3 {shlex.quote(programs.find('etcdctl'))} {timeouts}"
            commands = f"alias etcdctl={shlex.quote(etcdctl)}\n{commands}"
        bash = [*self.prefix, "bash", "-euc", f"shopt -s expand_aliases\n{commands}"]
        if in_terminal:
            errors = pathlib.Path(os.environ["ENSEMBLE_HOME"]) / "errors.log"
            line = f"{shlex.join(bash)} 2>{errors} || {{ cat {errors}; exit 1; }}"
            bash = ["script", "--quiet", "--return", "--command", line, "/dev/null"]
        result = subprocess.run(bash, stdout=subprocess.PIPE, text=True, **self.options())
        code, output = result.returncode, result.stdout
        assert code == 0, f"{commands}\nprinted:\n{output[-1500:]}"
        return output

    def run_block(self, block: markdown.Block) -> None:
        """Runs a block, and compares its output with the documented one."""
        output = self.run(block.commands, in_terminal=block.output is not None)
        if block.output is not None:
            matches = markdown.output_matches(block.output, output, is_exact=block.is_exact)
            assert matches, f"{block.commands}\ndocumented:\n{block.output}\nprinted:\n{output}"

    @contextlib.contextmanager
    def foreground(self, command: str):
        """Runs a command during a `with` block. It must exit with 0 after Ctrl-C."""
        bash = [*self.prefix, "bash", "-c", f"exec env {command}"]
        log = self.directory / "foreground.log"
        with log.open("w") as file:
            process = subprocess.Popen(bash, stdout=file, **self.options())
        try:
            yield process
        finally:
            process.send_signal(signal.SIGINT)
            code = process.wait(TIMEOUT)
            print(f"{command} printed:\n{log.read_text()[-1500:]}")
        assert code == 0


@pytest.fixture
def new_terminal(request, docker, tmp_path_factory):
    """A function that opens a terminal in a temporary directory with the files that the commands
    need. Processes that still run there are stopped after the test."""
    cli.build()

    def create(namespace: str | None = None) -> Terminal:
        path = tmp_path_factory.mktemp("readme")
        for file in FILES:
            (path / file).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / file, path / file)
        (path / "target").mkdir()
        (path / "target/debug").symlink_to(cli.PROGRAM.parent)
        terminal = Terminal(path, namespace)
        # The command fails if only containers run.
        request.addfinalizer(lambda: terminal.run("ensemble down || true"))
        return terminal

    return create


@pytest.fixture
def machines():
    """Two network namespaces, connected by a link of 10 Mbit/s with a round trip of 80 ms."""
    with link.connect(MACHINES, megabits=10, round_trip=0.080):
        yield list(MACHINES)


@pytest.mark.smoke
def test_every_block_has_a_tag_that_a_test_runs():
    tags = {block.tag for block in BLOCKS}
    assert tags - {*SYSTEM_TAGS, *SYSTEM_DOCKER_TAGS} == set(REQUIRED_TAGS)


@pytest.mark.smoke
def test_every_output_follows_a_block_that_runs_as_written():
    with_output = [block for block in BLOCKS if block.output is not None]
    assert len(with_output) == TEXT.count(markdown.OUTPUT_FENCE)
    for block in with_output:
        assert block.tag not in ADAPTED_TAGS, block.commands


@pytest.mark.smoke
def test_readme_is_short_and_begins_with_a_picture_and_the_commands():
    lines = (ROOT / "README.md").read_text().splitlines()
    assert len(lines) <= 110
    for text in ["![", RUN, TEST, "docker compose up", "grpcurl -", "apply -k"]:
        assert any(text in line for line in lines[:40]), text


@pytest.mark.smoke
def test_cargo_commands_run_the_command_line_and_the_tests_of_ci():
    assert tagged("")[0].commands.strip() == RUN
    assert tagged("test")[0].commands.strip() == TEST
    metadata = json.loads(topology.run("cargo", "metadata", "--no-deps", "--format-version", "1"))
    [member] = metadata["workspace_default_members"]
    assert "/services/ensemble#" in member


@pytest.mark.smoke
def test_path_of_the_readme_has_the_program_that_cargo_run_built():
    cli.build()
    [block] = tagged("path")
    script = f"{block.commands}command -v ensemble"
    assert topology.run("bash", "-euc", script, PATH="/usr/bin:/bin") == f"{cli.PROGRAM}\n"


def test_copy_of_a_model_works_in_another_project(tmp_path):
    guide = (ROOT / "docs/models.md").read_text().partition("## A model of your own")[2]
    fenced = dict(re.findall(r"(?s)```(toml|rust)\n(.*?)```", guide))
    (tmp_path / "ensemble").symlink_to(ROOT)
    [block] = tagged("own-model")
    subprocess.run(["bash", "-euc", block.commands], cwd=tmp_path, check=True)
    project = tmp_path / "my-algorithm"
    manifest = project / "Cargo.toml"
    manifest.write_text(manifest.read_text().replace("[dependencies]\n", fenced["toml"]))
    (project / "src/main.rs").write_text(fenced["rust"])
    subprocess.run(["cargo", "test"], cwd=project, check=True)
    catch_bug = inline("cargo run -- simulate two-phase-commit [^`]+").split()
    result = subprocess.run(catch_bug, cwd=project, stdout=subprocess.PIPE, text=True)
    assert "Violated: Atomicity" in result.stdout


@pytest.mark.smoke
def test_commands_succeed_against_the_default_topology(new_terminal):
    terminal = new_terminal()
    with terminal.foreground("ensemble") as process:
        log = terminal.directory / "foreground.log"
        wait_until(
            "it has shown its requests",
            lambda: process.poll() is not None or "Try next" in log.read_text(),
        )
        assert process.poll() is None, f"{RUN} has exited"
        assert "http://127.0.0.1:8080" in log.read_text()
        blocks = [*tagged("")[1:], *tagged("grpcurl")]
        # The block that stops everything runs last.
        for block in sorted(blocks, key=lambda block: "ensemble down" in block.commands):
            terminal.run_block(block)
        process.wait(TIMEOUT)


@pytest.mark.smoke
def test_compose_starts_the_overlay_and_grpcurl_calls_it(containers):
    [block] = tagged("compose")
    start, rest = block.commands.split("\n", 1)
    terminal = Terminal(ROOT)
    terminal.run(start)
    # On a busy machine, healthy processes may still be connecting to each other.
    wait_until("the response is complete", lambda: terminal.run("ensemble overlay forward hello"))
    # The build trims the descriptors, but must keep their comments.
    assert "// " in terminal.run("grpcurl -plaintext 127.0.0.1:50051 describe OverlayNode")
    assert '"A|B|C-processed;B-processed;E|F-processed;' in terminal.run(rest)
    assert topology.leftovers("overlay") == []


@pytest.mark.parametrize(
    "tag",
    [
        pytest.param("first", marks=pytest.mark.smoke),
        *["etcd", "faults", "tls", *filter(tagged, SYSTEM_TAGS)],
    ],
)
def test_example_succeeds_on_one_machine(new_terminal, tag):
    """A block may leave processes running for the next block with the same tag."""
    terminal = new_terminal()
    for block in tagged(tag):
        terminal.run_block(block)


def check_both_consoles_show_the_whole_trace(machines: list[str]) -> None:
    session = console.Session(8080)

    def is_whole(trace_id: str) -> bool:
        spans = session.call(f"/traces/{trace_id}")["spans"]
        spans = [span for span in spans if span["service"] != "console"]
        # Each process serves one call. There are also five calls to neighbors, the leader's queue,
        # and the work of three workers.
        assert sorted(span["node"] for span in spans if span["kind"] == "server") == list("ABCDEF")
        return len(spans) == 15

    for sender in machines:
        with link.inside(sender):
            _, trace_id = session.run("overlay forward hello")
        for viewer in machines:
            with link.inside(viewer):
                wait_until(f"{viewer} has the whole trace", functools.partial(is_whole, trace_id))


def check_each_machine_breaks_only_its_own_processes(machines: list[str]) -> None:
    session = console.Session(8080)
    with link.inside(machines[0]):
        accepting = [node["name"] for node in session.nodes().values() if node["faults_on"]]
        assert accepting == list("ABD")
        _, reason = session.request("/control", {"verb": "stop", "name": "overlay-e"})
        assert "use the console on 10.0.0.2" in reason
        session.call("/faults", {"node": "overlay/B", "fault": "partition", "peers": list("CEF")})
        response, _ = session.run("overlay forward --team green hello")
        assert [missing["process"] for missing in response["missing"]] == ["C"]
        session.call("/faults", {"node": "overlay/B", "fault": "heal"})
        wait_until("C is back", lambda: session.run("overlay forward hello")[0]["complete"])


def test_commands_succeed_on_two_machines(machines, new_terminal):
    first, second, script, use = (block.commands.strip() for block in tagged("two-machines"))
    terminals = [new_terminal(name) for name in machines]

    def wait_until_connected() -> None:
        for terminal in terminals:
            forward = use.splitlines()[0]
            wait_until("the response is complete", functools.partial(terminal.run, forward))

    with terminals[0].foreground(first):
        with terminals[1].foreground(second):
            wait_until_connected()
            for machine in machines:
                with link.inside(machine):
                    console.Session(8080).wait_until_serving(6)
            check_both_consoles_show_the_whole_trace(machines)
            check_each_machine_breaks_only_its_own_processes(machines)
            for terminal in terminals:
                print(terminal.run(use))
        terminals[1].run(script)
        wait_until_connected()
        terminals[1].run("scripts/stop_all.sh")


def test_start_script_uses_the_edited_file(new_terminal):
    terminal = new_terminal()
    [config] = terminal.directory.glob("services/*/two_hosts_config.json")
    config.write_text(config.read_text().replace('["E"]', "[]"))
    assert "the edge to F is one-sided" in terminal.run("! scripts/start_macos.sh")


def test_errors_say_whether_the_other_machine_refused_or_was_silent(machines, new_terminal):
    terminal = new_terminal(machines[1])
    terminal.run(tagged("two-machines")[2].commands)
    forward = "! ensemble overlay forward hello"
    assert "10.0.0.1:50051: refused the connection" in terminal.run(forward)
    firewall = ["iptables", "--append", "INPUT", "--jump", "DROP"]
    topology.run("ip", "netns", "exec", machines[0], *firewall)
    assert "10.0.0.1:50051: did not answer" in terminal.run(forward)


def test_port_that_answers_is_left_alone_although_it_can_be_bound(machines, new_terminal):
    """A redirection makes Linux behave like macOS does beside another program's `*:8080`."""
    terminal = new_terminal(machines[0])
    terminal.run("ensemble up text --name other --detach")
    try:
        redirect = "--protocol tcp --dport 50051 --jump REDIRECT --to-ports 5560"
        terminal.run(f"iptables --table nat --append OUTPUT {redirect}")
        chosen = terminal.run("! OVERLAY_A_PORT=50051 ensemble up --detach")
        assert "port 50051 is in use" in chosen
        assert "Port 50051 is in use, so overlay has moved" in terminal.run("ensemble up --detach")
    finally:
        terminal.run("ensemble down --name other")


def test_docker_commands_succeed_on_two_machines(request, containers):
    """Each machine is an address of this machine, and a Compose project with its own network."""

    def readdress(text: str) -> str:
        return text.replace("10.0.0.", "10.244.77.")

    for address in map(readdress, MACHINES.values()):
        topology.run("ip", "address", "replace", address, "dev", "lo")
        remove = ["ip", "address", "delete", f"{address}/32", "dev", "lo"]
        request.addfinalizer(functools.partial(topology.run, *remove))
    other = f"{topology.PROJECT}-second"
    request.addfinalizer(lambda: topology.down(["--project-name", other], "--volumes"))
    # The two consoles share this machine's loopback address.
    ports = f"CONSOLE_PORT={programs.free_port()} CONSOLE_TRACES_PORT={programs.free_port()}"
    variables, first, second = (block.commands for block in tagged("two-machines-docker"))
    commands = f"{variables}{first}COMPOSE_PROJECT_NAME={other} {ports} {second}"
    terminal = Terminal(ROOT)
    terminal.run(readdress(commands).replace("up --build", "up --build --detach --wait"))
    # A second terminal doesn't have the variables.
    terminal = Terminal(ROOT)
    use = tagged("two-machines")[3].commands
    wait_until("the response is complete", lambda: terminal.run(use.splitlines()[0]))
    terminal.run(use)
    console.log_in().wait_until_serving(6)


def test_printed_compose_file_runs_an_added_process(containers, tmp_path):
    printed = tmp_path / "printed.yaml"
    [config] = ROOT.glob("services/*/seven_processes.json")
    printed.write_text(cli.ensemble("config", "overlay", "--config", str(config)))
    options = ["--file", str(printed), "--project-directory", str(ROOT)]
    topology.compose(*options, "up", "--build", "--detach", "--wait")
    forward = ["overlay", "forward", "hello"]
    wait_until("G takes part", lambda: "G-processed" in cli.ensemble(*forward))


@pytest.mark.parametrize("tag", ["docker", *filter(tagged, SYSTEM_DOCKER_TAGS)])
def test_example_succeeds_with_docker(containers, tag):
    for block in tagged(tag):
        Terminal(ROOT).run_block(block)


def test_documented_down_removes_the_containers_of_another_system(containers):
    topology.compose(*topology.file("text"), "up", "--detach", "--no-build")
    Terminal(ROOT).run(inline(r"docker compose [^`]*down") + " --volumes")
    assert topology.leftovers() == []


def test_containers_start_in_another_subnet(containers):
    command = inline(r"OVERLAY_SUBNET=[^`]+ docker compose up --build")
    compose = command.removesuffix(" up --build")
    Terminal(ROOT).run(f"{compose} up --build --detach --wait\n{compose} down")


def test_compose_override_sets_a_variable_on_every_node(new_terminal):
    terminal = new_terminal()
    [override] = re.findall(r"(?ms)^```yaml override\n(.*?)^```$", TEXT)
    directory = (terminal.directory / topology.file("raft")[1]).parent
    (directory / "compose.override.yaml").write_text(override)
    config = json.loads(terminal.run(f"cd {directory}; docker compose config --format json"))
    for name, service in config["services"].items():
        if name.startswith("raft-"):
            assert "RAFT_HEARTBEAT_MS" in service["environment"], name


@pytest.mark.smoke
@pytest.mark.parametrize("nodes", ["1", "9"])
def test_compose_accepts_the_printed_file_of_other_sizes(tmp_path, nodes):
    systems = ["raft", "chord", "gossip", "multicast", "tokenring", "tasks", "broker", "pipeline"]
    file = tmp_path / "printed.yaml"
    file.write_text(cli.ensemble("config", *systems, "--nodes", nodes))
    topology.run("docker", "compose", "--file", str(file), "config", "--quiet")


@pytest.mark.smoke
@pytest.mark.parametrize("system", topology.SYSTEMS)
def test_ensemble_flattens_a_compose_file_as_docker_does(tmp_path, system):
    printed = tmp_path / "printed.yaml"
    printed.write_text(cli.ensemble("config", system))
    ours = topology.config("--file", str(printed), "--project-directory", str(ROOT))["services"]
    dockers = topology.config(*topology.file(system))["services"]
    # `ensemble config` leaves out the optional dependencies on services in other profiles.
    for service in [*ours.values(), *dockers.values()]:
        dependencies = service.get("depends_on", {})
        service["depends_on"] = {name: dependencies[name] for name in dependencies if name in ours}
    assert ours == dockers


def test_collector_command_has_a_valid_configuration():
    """The public images may be unreachable, so no container is started."""
    for block in tagged("collector"):
        Terminal(ROOT).run(block.commands.replace("up --build", "config --quiet"))


@pytest.mark.smoke
def test_kubernetes_commands_apply_existing_overlays():
    """test_kubernetes_readme.py runs such commands in a cluster."""
    for block in tagged("kubernetes"):
        applied = {pathlib.Path(path) for path in re.findall(r"apply -k (\S+)", block.commands)}
        assert applied, block.commands
        assert applied <= set(manifests.overlays())
