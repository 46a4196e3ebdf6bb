"""Declares and runs checks, waits for conditions, and runs load in the background."""

import contextlib
import dataclasses
import os
import signal
import sys
import threading
import time
import traceback
from collections.abc import Callable

import topology

# The deadline of every wait, in seconds. Only a failure takes so long, so a slow or busy machine
# needs no other value.
PATIENCE = 240
# The longest time for a whole check, and for one that compiles everything, in seconds.
LONGEST_CHECK, LONGEST_BUILD = 1200, 3000
# After this many failures the rest is skipped, because each may take as long as the deadlines.
MOST_FAILURES = 4


class CheckFailed(Exception):
    """A check has failed. The message says what was observed."""


class CheckHangs(BaseException):
    """A check does not end. No wait treats this as a condition that is not yet met."""


@dataclasses.dataclass
class Check:
    """One check."""

    description: str
    function: Callable[[], str | None]
    # `start`: the following checks need it. `end`: no other check can follow it.
    phase: str | None
    seconds: int


CHECKS: list[Check] = []


def check(description: str, phase: str | None = None, builds: bool = False):
    """Declares a check. Its function may return figures to print, and raises when it fails."""

    def declare(function: Callable[[], str | None]) -> Callable[[], str | None]:
        seconds = LONGEST_BUILD if builds or phase == "start" else LONGEST_CHECK
        CHECKS.append(Check(description, function, phase, seconds))
        return function

    return declare


def expect(condition: object, message: str) -> None:
    """Fails with this message unless the condition is true. It does not wait, so the condition must
    not depend on time: use `until` for what takes a moment."""
    if not condition:
        raise CheckFailed(message)


def until(what: str, condition: Callable[[], object], every: float = 0.1):
    """Waits for a condition and returns its value. An exception is a condition not yet met."""
    deadline = time.monotonic() + PATIENCE
    while True:
        try:
            value = condition()
            seen = repr(value)
            if value:
                return value
        except Exception as error:  # any error may be temporary
            seen = f"{type(error).__name__}: {error}"
        if time.monotonic() > deadline:
            raise CheckFailed(f"{what}: not within {PATIENCE} s; last seen: {seen[:1500]}")
        time.sleep(every)


@contextlib.contextmanager
def removing(remove: Callable[[], object]):
    """Removes containers at the end of the block. Adds their logs to an error before."""
    try:
        yield
    except (Exception, CheckHangs) as error:  # any error may have its cause in a container
        raise CheckFailed(f"{error}\n{topology.evidence()}") from error
    finally:
        remove()


class Background:
    """Runs functions in threads while a block runs. They return when `done` is set."""

    def __init__(self, *functions: Callable[[], None]):
        self.done = threading.Event()
        self.threads = [threading.Thread(target=each, daemon=True) for each in functions]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, kind=None, *_):
        self.done.set()
        for thread in self.threads:
            thread.join(PATIENCE)
            expect(kind or not thread.is_alive(), "a client does not end")


class Load(Background):
    """Clients that write in the background. Subclasses count the acknowledged writes."""

    def writes(self) -> int:
        """The number of acknowledged writes."""
        raise NotImplementedError

    def failures(self) -> object:
        """What has failed, for the report."""
        raise NotImplementedError

    def goes_on(self, writes: int = 20) -> None:
        """Waits for this many more acknowledged writes."""
        before = self.writes()

        def have_continued() -> bool:
            now = self.writes()
            if now < before + writes:
                raise RuntimeError(f"{now - before} writes; failures so far: {self.failures()}")
            return True

        until("writes continue", have_continued)

    def __enter__(self):
        super().__enter__()
        try:
            self.goes_on()
        except BaseException:
            self.done.set()
            raise
        return self


def hangs(*_) -> None:
    """Ends a check, with the line where it hangs."""
    raise CheckHangs("it hangs in the line below")


def run(word: str | None, keep: bool) -> int:
    """Runs the checks and returns the exit code."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    signal.signal(signal.SIGALRM, hangs)
    chosen = [c for c in CHECKS if word is None or word in c.description]
    if word is not None:
        # The first and the last checks only if nothing else is meant.
        chosen = [c for c in chosen if not c.phase] or chosen
    if keep:
        chosen = [c for c in chosen if c.phase != "end"]
    if not chosen:
        print(f"e2e: no check contains {word!r}; see --list", file=sys.stderr)
        return 2
    passed, failed, started = 0, {}, time.monotonic()
    try:
        if word is None:
            topology.remove()
        for each in chosen:
            reason = run_check(each)
            if reason is None:
                passed += 1
                continue
            failed[each.description] = reason
            if each.phase == "start" or len(failed) == MOST_FAILURES:
                print(f"skips the other {len(chosen) - passed - len(failed)} checks")
                break
    finally:
        if not keep and word is None:
            topology.remove()
    seconds = time.monotonic() - started
    # The reasons again, because the logs above are long.
    for description, reason in failed.items():
        print(f"failed: {description}\n  {reason[:1500]}")
    print(f"e2e: {passed} passed, {len(failed)} failed in {seconds:.0f} s")
    print(f"{passed} passed, {len(failed)} failed")
    return 1 if failed else 0


def run_check(each: Check) -> str | None:
    """Runs a check, prints the result, and returns the reason if it failed."""
    started = time.monotonic()
    signal.alarm(each.seconds)
    try:
        figures = each.function()
        seconds = time.monotonic() - started
        print(
            f"ok      {seconds:6.1f} s  {each.description}" + (f" ({figures})" if figures else "")
        )
        return None
    except (Exception, CheckHangs) as error:  # any error fails the check
        signal.alarm(0)
        seconds = time.monotonic() - started
        now, load = time.strftime("%H:%M:%S", time.gmtime()), os.getloadavg()[0]
        print(f"FAILED  {seconds:6.1f} s  {each.description} (at {now} UTC, load {load:.1f})")
        print(f"  {error}")
        traceback.print_tb(error.__traceback__, limit=-4, file=sys.stdout)
        print(topology.evidence())
        return str(error).partition("\n  ──")[0]
    finally:
        signal.alarm(0)
        sys.stdout.flush()
