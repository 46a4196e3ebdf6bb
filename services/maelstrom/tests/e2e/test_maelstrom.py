"""Follows services/maelstrom/README.md, and simulates programs that know nothing about Ensemble."""

import json
import os
import pathlib
import re
import shutil
import subprocess
import sys

import pytest

from support import cli, programs, topology

README = (topology.ROOT / "services/maelstrom/README.md").read_text()
PROGRAMS = pathlib.Path(__file__).with_name("programs")
PASSED, FAILED, INCONCLUSIVE = 0, 3, 4
FILES = {"python": "node.py", "go": "main.go", "javascript": "node.mjs", "rust": "src/main.rs"}
MARKER = "Add your handlers and timers here."
# The code to insert after some lines of each template. The node then reports a state, and
# keeps sending itself the time and a random number, after random delays and an RPC to itself.
PROBES = {
    "python": {
        MARKER: """
def probe():
    order = list(set("abcdefgh"))
    noise = [random.random(), time.time(), os.urandom(4).hex(), order]
    body = {"type": "probe", "ms": node.now() * 1000, "draw": node.random.random(), "noise": noise}
    node.send(node.id, body)
def wait(response):
    node.after(node.random.random() / 10)(probe)
node.every(0.2)(lambda: node.rpc(node.id, {"type": "echo", "echo": 1}, wait))
node.state(lambda: {"mood": {"curious"}})""",
    },
    "go": {
        MARKER: """
node.Every(200*time.Millisecond, func() {
    node.RPC(node.ID, Body{"type": "echo", "echo": 1}, time.Second)
    node.After(time.Duration(node.Random.Intn(1e8)), func() {
        noise := []any{rand.Int(), SortedKeys(Body{"a": 1, "b": 2, "c": 3})}
        ms := node.Now().UnixMilli()
        draw := node.Random.Int()
        node.Send(node.ID, Body{"type": "probe", "ms": ms, "draw": draw, "noise": noise})
    })
})
node.State(func() any { return Body{"mood": "curious"} })""",
    },
    "javascript": {
        MARKER: """
node.every(200, async () => {
  clearTimeout(setTimeout(() => process.exit(1), 10));
  await node.rpc(node.id, { type: "echo", echo: 1 }).catch(console.error);
  await new Promise((resolve) => node.after(node.random() * 100, resolve));
  const noise = [Math.random(), Date.now()];
  node.send(node.id, { type: "probe", ms: node.now(), draw: node.random(), noise });
});
node.state(() => ({ mood: "curious" }));""",
    },
    "rust": {
        "Add your retries here.": """
let delay = Duration::from_nanos(self.random(100_000_000));
self.after(delay, |node| {
    let body = json!({"type": "probe", "ms": node.now().as_millis(), "draw": node.random(1 << 50)});
    node.send(&node.id.clone(), body);
});""",
        "fn state(&self) -> Value {": 'return json!({"mood": "curious"});',
    },
}
# Code that escapes the simulation, and what the tester says about it.
ESCAPES = {
    "socket.py": ("import socket; socket.create_connection(('127.0.0.1', 9))", "socket at"),
    "process.py": ("import os; os.system('sleep 1')", "started a process at"),
    "socket.js": ("require('net').connect(9, '127.0.0.1')", "socket at"),
    "spin.js": ("for (const end = Date.now() + 10; Date.now() < end; );", "polling the clock"),
}
# The wall clock of a simulation starts at 2025-01-01T00:00:00Z.
EPOCH_MS = 1_735_689_600_000


def run(commands: str, directory: pathlib.Path, expected_code: int = PASSED) -> str:
    """Runs commands with `ensemble` on the PATH. Returns their output."""
    result = subprocess.run(
        ["bash", "-euc", f'maelstrom() {{ ensemble maelstrom "$@"; }}\n{commands}'],
        cwd=directory,
        env={**os.environ, "PATH": f"{cli.build().parent}:{sys.prefix}/bin:{os.environ['PATH']}"},
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=topology.BUILD_TIMEOUT,
    )
    assert result.returncode == expected_code, f"{commands}\nprinted:\n{result.stdout[-3000:]}"
    return result.stdout


def block(tag: str) -> str:
    """The only block of the README with these words after its fence."""
    [text] = re.findall(rf"(?ms)^```{tag}\n(.*?)^```$", README)
    return text


def add(node: pathlib.Path, code: str) -> None:
    """Pastes code above the last line of a Python node."""
    node.write_text(node.read_text().replace("\nnode.run()", f"\n{code}\nnode.run()"))


def assert_shows(printed: str, tag: str) -> None:
    """Checks that the output in a block of the README is real."""
    for part in block(tag).split("…"):
        assert part.strip() in printed


def probes(journal: str) -> list[dict]:
    """The probe messages in the text of a messages.jsonl."""
    return [json.loads(line) for line in journal.splitlines() if '"draw"' in line]


@pytest.fixture(scope="module", params=FILES)
def probing_node(request, tmp_path_factory) -> tuple[pathlib.Path, str]:
    """Follows the steps that `new` prints, and adds a probe. Returns its directory and its test."""
    language = request.param
    if toolchain := {"go": "go", "javascript": "node"}.get(language):
        programs.find(toolchain, remedy="run scripts/tools --all")
    parent = tmp_path_factory.mktemp(language)
    printed = run(f"maelstrom new 'my node' --language {language}", parent)
    *steps, test = [line for line in printed.splitlines() if line.startswith("  ")]
    # Building Ensemble has downloaded the dependencies of the Rust node.
    build = "\n".join(["export CARGO_NET_OFFLINE=true", *steps])
    assert "warning" not in run(f"{build}\n{test}", parent)
    source = parent / "my node" / FILES[language]
    for line, code in PROBES[language].items():
        source.write_text(source.read_text().replace(line, line + code))
    run(build, parent)
    if language == "go":
        run("go build", source.parent)  # For real time.
    return parent / "my node", f"{test} --output ../out"


def assert_repeats(test: str, directory: pathlib.Path) -> None:
    """Checks that a node's probes repeat across kills, wherever the results are written."""

    def simulate(seed: int, output: str) -> tuple[str, str]:
        faults = "--node-count 2 --nemesis kill --nemesis-interval 2"
        run(f"{test} {faults} --seed {seed} --output ../{output}", directory)
        out = directory.parent / output
        journal = (out / "maelstrom-logs/messages.jsonl").read_text()
        return journal, (out / "history.jsonl").read_text()

    journal, history = simulate(1, "out")
    assert simulate(1, "another-output") == (journal, history)
    messages = probes(journal) + probes(simulate(2, "out")[0])
    # Each seed, node and restart has its own random numbers.
    assert len({message["body"]["draw"] for message in messages}) == len(messages) > 20
    for message in messages:
        # The step takes up to 1 ms, and the probe rounds the time down.
        assert 0 <= message["sent_us"] / 1000 - message["body"]["ms"] % EPOCH_MS <= 2


@pytest.mark.parametrize(
    "name",
    [*(pytest.param(it, marks=pytest.mark.smoke) for it in ["plain.py", "plain.js"]), "plain.go"],
)
def test_unmodified_program_repeats_its_clocks_timers_and_random_numbers(name, tmp_path):
    directory = tmp_path / "my node"
    directory.mkdir()
    shutil.copy(PROGRAMS / name, directory)
    test = "maelstrom test --simulate -w echo --time-limit 10"
    if name == "plain.go":
        programs.find("go", remedy="run scripts/tools --all")
        printed = run(f"go mod init plain; go build; {test} --bin ./plain", directory, 1)
        [build] = re.findall(r"GOOS=.*", printed)
        run(build, directory)
        name = "node.wasm"
    assert_repeats(f"{test} --bin ./{name}", directory)


@pytest.mark.parametrize("name", ESCAPES)
def test_escape_is_reported_instead_of_a_failure(name, tmp_path):
    code, expected = ESCAPES[name]
    (tmp_path / f"my-{name}").write_text(code)
    interpreter = "python3" if name.endswith(".py") else "node"
    test = f"maelstrom test --simulate -w echo --output out --bin {interpreter} my-{name}"
    printed = run(test, tmp_path, INCONCLUSIVE)
    assert "escaped the simulation" in printed
    assert expected in printed
    assert f"my-{name}:1" in printed


def test_template_repeats_its_timers_and_random_numbers_and_reports_its_state(probing_node):
    directory, test = probing_node
    assert_repeats(test, directory)
    assert "curious" in (directory.parent / "out/maelstrom-logs/run.html").read_text()


def test_template_reports_its_state_in_real_time(probing_node):
    directory, test = probing_node
    # This node needs little processor time, so its verdict holds on a busy machine too.
    test = test.replace("--simulate", "--ignore-overload").replace(".wasm", "")
    run(f"{test} --time-limit 1", directory)
    assert "curious" in (directory.parent / "out/maelstrom-logs/run.html").read_text()


def test_template_runs_its_timers_and_writes_only_messages_under_another_tester(probing_node):
    directory, test = probing_node
    [program] = re.findall(r"--bin (\S+)", test.replace(".wasm", ""))
    init = {"type": "init", "msg_id": 1, "node_id": "n0", "node_ids": ["n0"]}
    pipe = subprocess.PIPE
    with subprocess.Popen(program, cwd=directory, stdin=pipe, stdout=pipe, text=True) as node:
        print(json.dumps({"src": "c0", "dest": "n0", "body": init}), file=node.stdin, flush=True)
        types = []
        while types.count("probe") < 2:
            line = node.stdout.readline()
            message = json.loads(line)
            assert message.keys() == {"src", "dest", "body"}  # Maelstrom rejects other keys.
            types.append(message["body"]["type"])
            if types[-1] in ("echo", "echo_ok"):
                print(line, end="", file=node.stdin, flush=True)
        assert types[0] == "init_ok"
        node.communicate()
    assert node.returncode == 0


def test_broadcast_of_the_readme_loses_values_in_a_partition_until_it_retries(tmp_path):
    assert_shows(run(block("bash new"), tmp_path), "text new")
    node = tmp_path / "my-node/node.py"
    add(node, block("python broadcast"))
    run(block("bash broadcast"), node.parent)
    partition = f"{block('bash partition').strip()} --shrink-limit 0"
    assert_shows(run(partition, node.parent, FAILED), "text partition")
    add(node, block("python retries"))
    run(partition, node.parent)


def test_raft_of_the_readme_fails_as_shown_until_it_votes_only_once(tmp_path):
    run("maelstrom new . --language python", tmp_path)
    node = tmp_path / "node.py"
    add(node, (topology.ROOT / "services/maelstrom/examples/raft.py").read_text())
    hunt = f"{block('bash hunt').strip()} --shrink-limit 0"
    assert_shows(run(hunt, tmp_path, FAILED), "text hunt")
    assert_shows(run(block("bash replay"), tmp_path, FAILED), "text replay")
    wrong, right = [line[1:] for line in block("diff").splitlines()]
    node.write_text(node.read_text().replace(wrong, right))
    run(f"{hunt} --test-count 2", tmp_path)
