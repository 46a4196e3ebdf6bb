"""Tests `/openapi.json` with a generated client, and with requests that are generated from it."""

import contextlib
import importlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.request
from http import HTTPStatus

import pytest

from support import cli, programs, rpc, topology
from support.wait import TIMEOUT, wait_until

TOKEN = "a-token-for-tests"
CONFIG = pathlib.Path(__file__).with_name("schemathesis.toml")
# The user `nobody`, because PostgreSQL does not run as root.
NOBODY = 65534


@contextlib.contextmanager
def master(directory: pathlib.Path, database: str, **variables: str):
    """Runs a master during a `with` block. Yields its gRPC address and the URL of REST."""
    address, rest = (f"127.0.0.1:{programs.free_port()}" for _ in range(2))
    settings = {"TASKS_ADDRESS": address, "TASKS_REST_ADDRESS": rest, "TASKS_DATABASE": database}
    command = [cli.build(), "role", "task-master"]
    settings |= variables
    with programs.Process(directory / "master.log", *command, TASKS_TOKEN=TOKEN, **settings) as it:

        def is_healthy() -> bool:
            with urllib.request.urlopen(f"http://{rest}/health", timeout=rpc.TIMEOUT):
                return True

        wait_until("the master is healthy", is_healthy)
        yield address, f"http://{rest}"
        assert is_healthy()
        assert [line for line in it.lines() if "panicked" in line] == []


@contextlib.contextmanager
def postgres(*settings: str):
    """Runs PostgreSQL with an empty database during a `with` block. Yields its URL."""
    debian = map(str, pathlib.Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    initdb = pathlib.Path(max(debian, default=None) or programs.find("initdb"))
    port = str(programs.free_port())
    url = f"postgres://test@127.0.0.1:{port}/postgres"
    # Not in `tmp_path`, which only this user can enter.
    with tempfile.TemporaryDirectory() as directory:
        options = {"cwd": directory, "env": {"PGDATA": f"{directory}/data"}}
        if os.geteuid() == 0:
            shutil.chown(directory, NOBODY, NOBODY)
            options |= {"user": NOBODY, "group": NOBODY}
        create = ["--username=test", "--auth=trust", "--no-sync", "--encoding=UTF8", "--locale=C"]
        subprocess.run([initdb, *create], check=True, timeout=TIMEOUT, **options)
        serve = ["-c", "listen_addresses=127.0.0.1", "-c", "fsync=off", "-p", port, "-k", ""]
        serve += [f"--{setting}" for setting in settings]
        with subprocess.Popen([initdb.with_name("postgres"), *serve], **options) as server:
            try:
                probe = [initdb.with_name("pg_isready"), "--quiet", "--dbname", url]
                wait_until("PostgreSQL is ready", lambda: subprocess.call(probe) == 0)
                yield url
            finally:
                server.send_signal(signal.SIGINT)


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    """The URL of a master that has one worker."""
    directory = tmp_path_factory.mktemp("tasks")
    with master(directory, "tasks.db") as (address, url):
        settings = {
            "TASKS_ADDRESS": f"127.0.0.1:{programs.free_port()}",
            "TASKS_MASTERS": address,
            "TASKS_TOKEN": TOKEN,
            "TASKS_SESSION_FILE": "session",
        }
        command = [cli.build(), "role", "task-worker"]
        with programs.Process(directory / "worker.log", *command, **settings):
            yield url


class GeneratedClient:
    """The package that openapi-python-client generates."""

    def __init__(self, url: str):
        package = importlib.import_module("tasks_client")
        self.client = package.AuthenticatedClient(url, TOKEN, raise_on_unexpected_status=True)
        self.models = importlib.import_module("tasks_client.models")

    def call(self, operation: str, *arguments: object, **options: object):
        """Calls an operation, such as `tasks.show_task`, and returns the parsed response."""
        module = importlib.import_module(f"tasks_client.api.{operation}")
        return module.sync_detailed(*arguments, client=self.client, **options).parsed

    def wait(self, task_id: int):
        """Returns a task when it has finished."""

        def finished():
            task = self.call("tasks.show_task", task_id)
            assert task.state not in (self.models.State.QUEUED, self.models.State.RUNNING)
            return task

        return wait_until("the task finishes", finished)


@pytest.fixture(scope="module")
def api(url, tmp_path_factory):
    """Generates a client. A warning fails, because it means that something was left out."""
    generator, directory = programs.find("openapi-python-client"), tmp_path_factory.mktemp("client")
    request = urllib.request.Request(f"{url}/openapi.json")
    request.add_header("Authorization", f"Bearer {TOKEN}")
    with urllib.request.urlopen(request, timeout=rpc.TIMEOUT) as response:
        (directory / "openapi.json").write_bytes(response.read())
    paths = [f"--path={directory}/openapi.json", f"--output-path={directory}/tasks_client"]
    # The generator runs ruff.
    path = f"{sys.prefix}/bin:{os.environ['PATH']}"
    topology.run(generator, "generate", "--meta=none", "--fail-on-warning", *paths, PATH=path)
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(directory)
        api = GeneratedClient(url)
        with api.client:
            yield api


def test_generated_client_submits_a_task_and_reads_its_output(api):
    spec = api.models.Spec.from_dict({"cmd": "echo hello $NAME", "env": {"NAME": "world"}})
    task = api.wait(api.call("tasks.submit_task", body=spec).id)
    assert (task.state, task.exit_code) == (api.models.State.SUCCEEDED, 0)
    assert api.call("tasks.read_output", task.id) == "hello world\n"
    assert [it.id for it in api.call("tasks.list_tasks", command="hello")] == [task.id]
    assert [it.name for it in api.call("workers.list_workers")] == [task.worker]


def test_generated_client_runs_a_schedule(api):
    spec = api.models.Spec(argv=["echo", "scheduled"])
    schedule = api.models.Schedule(cron="@midnight", spec=spec, paused=True)
    assert api.call("schedules.put_schedule", "nightly", body=schedule).name == "nightly"
    task = api.wait(api.call("schedules.run_schedule", "nightly").id)
    assert api.call("tasks.read_output", task.id) == "scheduled\n"
    [run] = api.call("schedules.list_runs", "nightly")
    assert (run.task, run.state) == (task.id, api.models.RunState.SUCCEEDED)
    assert api.call("schedules.resume_schedule", "nightly").next_at > task.finished_at
    api.call("schedules.remove_schedule", "nightly")
    assert api.call("schedules.show_schedule", "nightly").status == HTTPStatus.NOT_FOUND


def test_generated_client_reads_the_field_of_an_error(api):
    problem = api.call("tasks.submit_task", body=api.models.Spec())
    assert (problem.status, problem.field) == (HTTPStatus.BAD_REQUEST, "cmd")


@pytest.mark.parametrize("database", ["sqlite", "postgres"])
def test_responses_match_the_description(database, tmp_path):
    schemathesis = programs.find("schemathesis")
    server = postgres() if database == "postgres" else contextlib.nullcontext("tasks.db")
    # There is no worker, so the generated commands never run.
    with server as location, master(tmp_path, location) as (_, url):
        command = [schemathesis, "--no-color", "--config-file", CONFIG, "run"]
        arguments = [f"{url}/openapi.json", "--header", f"Authorization: Bearer {TOKEN}"]
        subprocess.run([*command, *arguments], cwd=tmp_path, check=True, timeout=topology.TIMEOUT)


def test_only_sslrootcert_vouches_for_the_database(tmp_path):
    with tempfile.TemporaryDirectory() as keys:
        key = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
        script = f"""for n in right wrong; do {key} -subj /CN=$n -keyout $n.key -out $n.crt; done
            {key} -subj /CN=db -CA right.crt -CAkey right.key -keyout db.key -out db.crt \\
                -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost
            [ $(id -u) != 0 ] || chown -R {NOBODY} ."""
        subprocess.run(["sh", "-ec", script], cwd=keys, check=True, timeout=TIMEOUT)
        # The machine trusts the database's authority.
        trust = {"SSL_CERT_FILE": f"{keys}/right.crt"}
        files = f"ssl_cert_file={keys}/db.crt", f"ssl_key_file={keys}/db.key"
        with postgres("ssl=on", *files) as by_address, contextlib.ExitStack() as running:
            by_name = by_address.replace("127.0.0.1", "localhost")
            refused = []
            for number, (server, mode, root, error) in enumerate(
                [
                    (by_address, "verify-ca", "wrong", "UnknownIssuer"),
                    (by_address, "require", "wrong", "UnknownIssuer"),
                    (by_address, "verify-full", "right", "not valid for name"),
                    (by_address, "verify-ca", "right", None),
                    (by_address, "require", "db", None),
                    (by_name, "verify-full", "right", None),
                ]
            ):
                url = f"{server}?sslmode={mode}&sslrootcert={keys}/{root}.crt"
                if error is None:
                    running.enter_context(master(tmp_path, url, **trust))
                    continue
                settings = {"TASKS_DATABASE": url, **trust}
                for name in "TASKS_ADDRESS", "TASKS_REST_ADDRESS":
                    settings[name] = f"127.0.0.1:{programs.free_port()}"
                log, command = tmp_path / f"{number}.log", [cli.build(), "role", "task-master"]
                running.enter_context(programs.Process(log, *command, **settings))
                refused.append((log, error))
            wait_until("the others give up", lambda: all(e in it.read_text() for it, e in refused))
