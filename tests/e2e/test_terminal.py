"""Runs commands in a terminal of the default size, and checks that what they print fits."""

import re

import pexpect
import pytest

from support import cli
from support.wait import TIMEOUT

ROWS, COLUMNS = 24, 80
COMMANDS = [
    "--help",
    "list",
    "role",
    "role raft-node --help",
    "certs",
    "simulate raft --lessons",
    "simulate raft --lesson handover --print",
    "test raft --bug forget-vote",
    "test raft --for 5s --faults kill,partition",
    "maelstrom new program --language python",
    "demo chord",
]
# What a user may want to copy stays in one piece: a command, a quoted command, a path or a link.
UNBROKEN = re.compile(r"^ *(\$ |Replay: |\S*ensemble )|: ensemble |^ *(`[^`]*`\S*|\S+)$")


@pytest.mark.parametrize("command", COMMANDS)
def test_output_fits_80_columns(command, tmp_path):
    options = {"cwd": tmp_path, "timeout": TIMEOUT, "dimensions": (ROWS, COLUMNS)}
    with pexpect.spawn(str(cli.build()), command.split(), encoding="utf-8", **options) as child:
        output = re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]", "", child.read())
    # A bug is found with 3, and a short fault test may be inconclusive, which is 4.
    assert child.exitstatus in (0, 3, 4), output
    wide = [line for line in output.splitlines() if len(line) > COLUMNS]
    assert [line for line in wide if not UNBROKEN.search(line)] == []
