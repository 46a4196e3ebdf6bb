"""Several users of one machine, each with a cluster of their own. Only root can act as them."""

import concurrent.futures
import json
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest

from support import cli
from support.wait import TIMEOUT

FIRST_USER_ID = 61001
SETTING = "ENSEMBLE_OTHER_USERS"


class User:
    """A user without rights, who works inside some other project."""

    def __init__(self, number: int, directory: pathlib.Path):
        self.id = FIRST_USER_ID + number
        self.home = directory / str(self.id)
        self.path = f"{directory}:/usr/bin:/bin"
        self.home.mkdir(mode=0o700)
        os.chown(self.home, self.id, self.id)
        self.run("echo 'services: { db: { image: postgres } }' >compose.yaml; mkdir .env")

    def run(self, commands: str) -> str:
        """Runs commands that must all succeed, and returns their output."""
        result = subprocess.run(
            ["bash", "-euc", commands],
            user=self.id,
            group=self.id,
            extra_groups=[],
            cwd=self.home,
            env={"HOME": str(self.home), "PATH": self.path},
            capture_output=True,
            text=True,
            timeout=5 * TIMEOUT,
        )
        assert result.returncode == 0, f"{commands}\n{result.stdout}{result.stderr}"
        return result.stdout

    def variables(self) -> dict[str, str]:
        """The addresses of this user's cluster."""
        return json.loads(self.run("ensemble env --json"))


@pytest.fixture
def new_user(request):
    """A function that creates a user, whose cluster is stopped after the test."""
    if os.geteuid() != 0:
        pytest.skip("root: run the test as root, so that it can act as other users")
    # The directories of pytest are closed to other users.
    directory = pathlib.Path(tempfile.mkdtemp())
    request.addfinalizer(lambda: shutil.rmtree(directory))
    directory.chmod(0o755)
    shutil.copy(cli.build(), directory)

    def create(number: int) -> User:
        user = User(number, directory)
        request.addfinalizer(lambda: user.run("ensemble down"))
        return user

    return create


@pytest.mark.smoke
def test_ten_users_who_start_at_once_see_only_their_own_data(new_user):
    users = [new_user(number) for number in range(10)]
    raft = f"ensemble raft --timeout {TIMEOUT}"

    def start(user: User) -> None:
        user.run(f"ensemble up raft --nodes 3 --detach --timeout {3 * TIMEOUT}")
        user.run(f"{raft} put greeting {user.id}")

    with concurrent.futures.ThreadPoolExecutor(len(users)) as pool:
        list(pool.map(start, users))
    for user in users:
        assert user.run(f"cd /; {raft} get greeting") == str(user.id)
    variables = [item for user in users for item in user.variables().items()]
    addresses = [value for name, value in variables if name.endswith("_ADDRESS")]
    assert len(set(addresses)) == len(addresses)


@pytest.mark.smoke
def test_another_user_can_use_neither_the_console_nor_the_master_of_tasks(new_user):
    owner, other = new_user(0), new_user(1)
    owner.run("ensemble up tasks --detach")
    variables = owner.variables()
    console = variables["ENSEMBLE_CONSOLE_ADDRESS"]
    post = "-H content-type:application/json -d"
    for request in [
        f"{console}/traces",
        f"""{console}/control {post} '{{"verb":"start","name":"tasks-master"}}'""",
        f"""{variables["ENSEMBLE_TASKS_REST_ADDRESS"]}/tasks {post} '{{"cmd":"id"}}'""",
    ]:
        curl = f"curl --silent --output /dev/null --write-out '%{{http_code}}' {request}"
        assert owner.run(curl).startswith("20"), request
        assert other.run(curl) == "403", request
    master = variables["ENSEMBLE_TASKS_MASTER_ADDRESS"]
    run = f"ensemble tasks --endpoints {master} --timeout {TIMEOUT} run -- id -u"
    assert owner.run(run).strip() == str(owner.id)
    assert "belongs to another user" in other.run(f"! {run} 2>&1")
    foreign_home = f"! ENSEMBLE_HOME={owner.home} ensemble ps"
    assert "belongs to another user" in other.run(f"{foreign_home} 2>&1")


@pytest.mark.smoke
@pytest.mark.parametrize("setting", ["", "on"])
def test_every_protocol_serves_another_user_only_with_the_setting(new_user, setting):
    owner, other = new_user(0), new_user(1)
    owner.run(f"{SETTING}={setting} ensemble up text primes transfer --detach")
    owner.run("echo private >notes; ensemble transfer put notes")
    variables = owner.variables()
    text, primes, transfer = (
        variables[f"ENSEMBLE_{name}_ADDRESS"] for name in ["TEXT", "PRIMES", "TRANSFER"]
    )
    for command, response in [
        (f"ensemble text --endpoints {text} --timeout {TIMEOUT} reverse abc", "cba"),
        (f"exec 3<>/dev/tcp/{primes.replace(':', '/')}; echo 7 >&3; head -c 6 <&3", "is pri"),
        (f"ensemble transfer get {transfer}/notes && cat notes", "private"),
    ]:
        assert response in owner.run(command)
        output = other.run(f"{{ {command}; }} 2>&1 || true")
        assert (response in output) == bool(setting), output
        assert setting or SETTING in output or output == "error:", output
    other.run(f"ensemble health {text}; curl --fail --silent {text}/metrics")


@pytest.mark.smoke
def test_token_admits_another_user_only_where_it_is_checked(new_user):
    owner, other = new_user(0), new_user(1)
    owner.run("TASKS_TOKEN=secret ensemble up tasks --detach")
    variables = owner.variables()
    curl = "curl --silent -H 'authorization: Bearer secret'"
    other.run(f"{curl} --fail {variables['ENSEMBLE_TASKS_REST_ADDRESS']}/tasks")
    assert "log in" in other.run(f"{curl} {variables['ENSEMBLE_CONSOLE_ADDRESS']}/traces")
    crash = f"{variables['ENSEMBLE_TASKS_MASTER_ADDRESS']}/ensemble.faults.v1.FaultService/Crash"
    assert SETTING in other.run(f"{curl} {crash}")


@pytest.mark.smoke
def test_no_command_follows_another_users_link(new_user):
    owner, other = new_user(0), new_user(1)
    shared = owner.home.parent / "shared"
    shared.mkdir()
    shared.chmod(0o1777)
    owner.run("mkdir -p data/volumes/raft-1; echo mine >file")
    other.run(f"ln -s {owner.home}/data {owner.home}/file {shared}")
    for command in [
        f"ENSEMBLE_HOME={shared}/data ensemble down --volumes",
        f"ensemble overlay graph --force --out {shared}/file",
    ]:
        assert "belongs to another user" in owner.run(f"! {command} 2>&1")
    assert owner.run("ls data/volumes; cat file").split() == ["raft-1", "mine"]


@pytest.mark.smoke
def test_nobody_talks_to_another_user_who_has_taken_the_port_of_the_master(new_user):
    owner, other = new_user(0), new_user(1)
    owner.run("ensemble up tasks --detach; ensemble stop tasks-master")
    address = owner.variables()["ENSEMBLE_TASKS_MASTER_ADDRESS"]
    port = address.rsplit(":", 1)[1]
    master = f"TASKS_ADDRESS={address} TASKS_REST_ADDRESS=127.0.0.1:0 ensemble role task-master"
    other.run(f"{master} >master.log 2>&1 & echo $! >pid")
    try:
        other.run(f"until ensemble health {address}; do sleep 0.1; done")
        workers = f"ensemble tasks --endpoints {address} --timeout {TIMEOUT} workers --json"
        rejected = "ensemble logs tasks-worker-1 | grep 'another user is listening'"
        owner.run(f"until {rejected}; do sleep 0.1; done")
        assert other.run(workers) == ""
        owner.run("! ensemble tasks submit -- echo secret")
        assert other.run(workers.replace("workers", "list")) == ""
        owner.run("! ensemble start tasks-master --timeout 2")
        assert f"port {port} is in use" in owner.run("ensemble logs")
    finally:
        other.run("kill $(cat pid)")


def test_lock_runs_its_command_in_a_new_pid_namespace(tmp_path):
    """The caller's process group is outside that namespace, so it has no id there."""
    lock = [cli.build(), "tokenring", f"--timeout={TIMEOUT}", "lock", "--", "echo", "locked"]
    command = ["unshare", "--pid", "--fork", "--mount-proc", *lock]
    with cli.up("tokenring", tmp_path):
        assert subprocess.check_output(command, text=True, timeout=TIMEOUT) == "locked\n"
