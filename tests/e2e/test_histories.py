"""Checks histories with known verdicts that Jepsen recorded against an early etcd.

They are the test data of the Porcupine checker, and not part of this repository. HISTORIES names a
directory of them in the format of `ensemble test history`. Their names end in `-valid.jsonl` or
`-invalid.jsonl`.
"""

import os
import pathlib
import subprocess

import pytest

from support import cli
from support.wait import TIMEOUT


@pytest.mark.smoke
@pytest.mark.parametrize(("verdict", "exit_code"), [("valid", 0), ("invalid", 3)])
def test_recorded_histories_get_their_known_verdict(verdict, exit_code, tmp_path):
    if not (directory := os.environ.get("HISTORIES")):
        pytest.skip("histories: set HISTORIES to a directory of recorded histories")
    paths = sorted(pathlib.Path(directory).absolute().glob(f"*-{verdict}.jsonl"))
    assert paths, f"{directory} has no {verdict} history"
    for path in paths:
        command = [cli.build(), "test", "history", "--model", "register", path]
        result = subprocess.run(command, cwd=tmp_path, capture_output=True, timeout=TIMEOUT)
        assert result.returncode == exit_code, result
