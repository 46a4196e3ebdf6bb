"""Tests the console's page in Chromium, and the static site also in Firefox."""

import os
import subprocess
import sys

import pytest

from support import topology

# `--workspace` selects the same features as `cargo test`, so that nothing is compiled again.
COMMAND = ["cargo", "test", "--locked", "--workspace", "--test", "browser"]
# The scenarios that open each page once.
EACH_PAGE = ["each_page", "login"]
# The scenarios that use and break each system, and check the layout at every screen size.
EACH_SYSTEM = ["one_screen", "every_view"]


@pytest.fixture
def compiled() -> None:
    """Compiles the browser tests outside the timeout of the test."""
    topology.run(*COMMAND, "--no-run", timeout=topology.BUILD_TIMEOUT)


# The fixture `docker` keeps the default ports free. Each selection runs many scenarios,
# which can exceed the default timeout on a slow machine.
@pytest.mark.timeout(2400, func_only=True)
@pytest.mark.browser
@pytest.mark.parametrize(
    "selection",
    [
        pytest.param(EACH_PAGE, id="each-page", marks=pytest.mark.smoke),
        pytest.param(EACH_SYSTEM, id="each-system"),
        pytest.param(["--skip", "site", *EACH_PAGE, *EACH_SYSTEM], id="other-scenarios"),
    ],
)
def test_console_works_in_chromium(docker, compiled, selection):
    assert subprocess.run([*COMMAND, "--", *selection], cwd=topology.ROOT).returncode == 0


@pytest.fixture
def site() -> None:
    """Writes the site outside the timeout of the test."""
    topology.run("scripts/site", timeout=topology.BUILD_TIMEOUT)


@pytest.mark.browser
def test_site_works_in_chromium_and_firefox(site, compiled):
    # geckodriver is among the tools.
    environment = {**os.environ, "PATH": f"{sys.prefix}/bin:{os.environ['PATH']}"}
    result = subprocess.run([*COMMAND, "--", "site"], cwd=topology.ROOT, env=environment)
    assert result.returncode == 0
