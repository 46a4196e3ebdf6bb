"""Checks that neither a skip nor a shard can hide a test from CI."""

import os
import re
import subprocess
import sys

import pytest

from support.topology import ROOT
from support.wait import TIMEOUT

pytestmark = pytest.mark.smoke


@pytest.fixture
def run_pytest(tmp_path):
    def run(source: str, *options: str, **environment: str) -> subprocess.CompletedProcess:
        (tmp_path / "test_sample.py").write_text(f"import pytest\n{source}")
        command = [sys.executable, "-m", "pytest", "-p", "support", "-rA", ".", *options]
        plugins = {"PYTHONPATH": str(ROOT / "tests/e2e"), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        variables = {**os.environ, **plugins, **environment}
        # The workflow uses this variable to choose the shard of the outer run.
        variables.pop("PYTEST_ADDOPTS", None)
        return subprocess.run(
            command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=TIMEOUT
        )

    return run


@pytest.mark.parametrize(
    ("ci", "may_skip", "exit_code"), [("", "", 0), ("true", "etcdctl", 1), ("true", "wine etcd", 0)]
)
def test_only_an_unexpected_skip_in_ci_fails(run_pytest, ci, may_skip, exit_code):
    result = run_pytest("def test(): pytest.skip('etcd: install it')", CI=ci, MAY_SKIP=may_skip)
    assert result.returncode == exit_code, result.stdout
    assert "etcd: install it" in result.stdout


def test_shards_run_each_test_exactly_once(run_pytest):
    source = "@pytest.mark.parametrize('number', range(5))\ndef test(number): pass"
    output = "".join(run_pytest(source, f"--shard={part}/2").stdout for part in (1, 2))
    assert sorted(re.findall(r"PASSED .*\[(\d)\]", output)) == list("01234")
