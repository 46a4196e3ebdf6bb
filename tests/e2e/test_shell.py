"""Types into the shell of a system in a terminal."""

import contextlib
import subprocess

import pexpect

from support import cli
from support.wait import TIMEOUT

UP, LEFT, PROMPT = "\x1b[A", "\x1b[D", "text> "


@contextlib.contextmanager
def shell(directory):
    """A shell at its first prompt. It must exit with 0 after Ctrl-C at a prompt."""
    command = ["TERM=xterm", str(cli.PROGRAM), "text", "shell"]
    with pexpect.spawn("env", command, cwd=directory, timeout=TIMEOUT, encoding="utf-8") as child:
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


def test_lines_can_be_edited_and_recalled_in_a_later_shell(request, docker, tmp_path):
    def ensemble(*arguments: str) -> None:
        subprocess.run([cli.build(), *arguments], cwd=tmp_path, check=True, timeout=TIMEOUT)

    request.addfinalizer(lambda: ensemble("down"))
    ensemble("up", "text", "--detach")
    with shell(tmp_path) as child:
        enter(child, f"reverse wold{LEFT}{LEFT}r", "dlrow")
        enter(child, f"{UP}s", "sdlrow")
        enter(child, " reverse secret", "terces")
    with shell(tmp_path) as child:
        enter(child, f"{UP}!", "!sdlrow")
    history = tmp_path / ".ensemble/text.history"
    assert "secret" not in history.read_text()
    assert history.stat().st_mode & 0o077 == 0
