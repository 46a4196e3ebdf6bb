"""Types into the shell of a system in a terminal."""

import contextlib
import json
import os

import pexpect
import pytest

from support import cli
from support.wait import TIMEOUT

UP, LEFT, PROMPT = "\x1b[A", "\x1b[D", "text> "


@contextlib.contextmanager
def shell(directory, rest: str = ""):
    """A shell at its first prompt. It must exit with 0 after Ctrl-C at a prompt."""
    command = ["-c", f"TERM=xterm exec '{cli.PROGRAM}' text shell {rest}"]
    with pexpect.spawn("sh", command, cwd=directory, timeout=TIMEOUT, encoding="utf-8") as child:
        child.expect_exact(PROMPT)
        yield child
        child.sendintr()
        child.expect(pexpect.EOF)
        assert child.wait() == 0


def enter(child, keys: str, response: str) -> None:
    """Types keys and Enter, and waits for the response and the next prompt."""
    child.send(f"{keys}\r")
    child.expect_exact(response)
    child.expect_exact(PROMPT)


@pytest.fixture(scope="module")
def directory(docker, tmp_path_factory):
    """A directory in which the text system runs."""
    path = tmp_path_factory.mktemp("shell")
    with cli.up("text", path):
        yield path


def test_lines_can_be_edited_and_recalled_in_a_later_shell(directory, ensemble_home):
    with shell(directory) as child:
        enter(child, f"reverse wold{LEFT}{LEFT}r", "dlrow")
        enter(child, f"{UP}s", "sdlrow")
        enter(child, " reverse secret", "terces")
    with shell(directory) as child:
        enter(child, f"{UP}!", "!sdlrow")
    history = ensemble_home / "text.history"
    assert "secret" not in history.read_text()
    assert history.stat().st_mode & 0o077 == 0


def test_lines_that_arrive_together_all_run(directory):
    with shell(directory) as child:
        assert "\x1b[?2004h" not in child.before, "the terminal would paste them as one line"
        enter(child, "reverse one\rreverse two\rreverse three", "eerht")


def test_invalid_utf_8_is_reported_and_the_shell_continues(directory):
    with shell(directory) as child:
        os.write(child.fileno(), b"reverse \xff")
        child.expect_exact("not UTF-8")
        child.expect_exact(PROMPT)
        enter(child, "reverse next", "txen")


def test_redirected_output_contains_only_responses(directory):
    with shell(directory, "--json >output.json") as child:
        enter(child, "reverse abc", "abc")
    assert "cba" in str(json.loads((directory / "output.json").read_text()))
