"""Runs an ordinary Python node in virtual time, so that `--simulate` can repeat a run exactly.

The tester puts this file on PYTHONPATH, so Python imports it before the program. It speaks the
simulation protocol (see OPERATIONS.md) on the program's behalf, and replaces the parts of the
standard library that wait, tell the time or return random numbers.

The program's threads are real, but they take turns: a thread runs until it has to wait, and then
wakes the next one in line. Everything in `threading` and `queue` waits for a lock in the end, and
`asyncio` waits in `select`, so there are only a few functions to replace. When no thread can run,
the step is over. We tell the tester the earliest deadline, and its next line moves the clock.

Virtual time normally stands still while a thread runs. A loop that polls without ever waiting would
then never end, so after very many polls in one step, we make it sleep now and then.

Some things can't be repeated, such as a network connection. We report those as an *escape*. We
don't notice code that depends on memory addresses, such as the order of a set of plain objects.
"""

# Importing pathlib would slow down each restart.
# ruff: noqa: PTH119, PTH120

import _random
import _signal
import _thread
import atexit
import builtins
import heapq
import io
import itertools
import json
import math
import os
import select
import selectors
import sys
import threading
import time
from collections import deque
from importlib.machinery import PathFinder
from types import MethodType

EPOCH_US = 1_735_689_600_000_000  # The wall clock starts at 2025-01-01T00:00:00Z.
FREE_POLLS = 10_000  # How often a step can poll before polling begins to take virtual time.
POLLS_PER_MS = 100
STUCK_SECONDS = 3  # This is shorter than the real time that the tester allows for a step.
OUTPUT_BYTES = 1 << 16  # The most output that we hold back.
STANDARD_FILES = {0: 0, "/dev/stdin": 0, 1: 1, "/dev/stdout": 1}
ESCAPES = {  # By audit event.
    **dict.fromkeys(["socket.bind", "socket.connect", "socket.sendto"], "opened a network socket"),
    **dict.fromkeys(["subprocess.Popen", "os.system", "os.posix_spawn"], "started a process"),
    **dict.fromkeys(["os.fork", "os.forkpty", "os.exec", "os.spawn"], "started a process"),
    **dict.fromkeys(["os.kill", "signal.pthread_kill"], "sent a signal"),
}

real_sleep = time.sleep
real_write = os.write
real_exit = os._exit


class Tester:
    """Our end of the simulation protocol."""

    def __init__(self, start_us):
        self.now_us = start_us
        self.inbox = deque()  # The lines that the program hasn't read yet.
        self.outbox = bytearray()  # The lines that the tester hasn't seen yet.
        self.partial_line = bytearray()
        self.step = {}
        self.is_in_step = False
        self.output_limit = OUTPUT_BYTES
        self.input = os.fdopen(os.dup(0), "rb")
        os.dup2(os.pipe()[0], 0)  # The program may configure this pipe, but it stays empty.

    def begin_step(self):
        line = self.input.readline()
        if not line:
            real_exit(0)
        message, _, now_us = line.rpartition(b'"now_us":')  # It is always the last field.
        self.now_us = int(now_us.rstrip(b"}\r\n"))
        self.is_in_step = True
        if message != b"{":
            self.inbox.append(message.rstrip(b", ") + b"}\n")

    def end_step(self, **fields):
        self.is_in_step = False
        if sys.stderr and not getattr(sys.stderr, "closed", True):
            sys.stderr.flush()  # A log line belongs to the step whose step line follows it.
        self.outbox += json.dumps({"step": {**self.step, **fields}}).encode() + b"\n"
        self.step = {}
        self.flush()

    def collect(self, data):
        """Takes the program's output. Writing it once per step is faster than once per message."""
        *lines, rest = bytes(data).split(b"\n")
        for line in lines:
            line = self.partial_line + line
            self.partial_line.clear()
            if not line.startswith(b'{"step"'):
                self.outbox += line + b"\n"
            elif (state := (json.loads(line)["step"] or {}).get("state")) is not None:
                self.step["state"] = state
        self.partial_line += rest
        if len(self.outbox) > self.output_limit:
            self.flush()
        return len(data)

    def flush(self):
        while self.outbox:
            try:
                del self.outbox[: real_write(1, self.outbox)]
            except BlockingIOError:  # asyncio has made the pipe nonblocking.
                os.set_blocking(1, True)

    def stop_collecting(self):
        """Prepares for the exit, during which Python still flushes the program's buffers."""
        self.output_limit = 0
        self.flush()


class Turn:
    """A thread's claim to run again. The thread sleeps on `baton` until it is next in line."""

    def __init__(self):
        self.baton = _thread.allocate_lock()
        self.baton.acquire()
        self.is_waiting = True


class Scheduler:
    """Runs one thread at a time, in the order in which they become ready."""

    def __init__(self):
        self.ready = deque()
        self.deadlines = []  # A heap of (virtual time, tiebreaker, turn).
        self.conditions = {}  # For each turn that has one, a function that says if it is ready.
        self.switches = 0
        self.polls = 0
        self.running = _thread.get_ident()  # None while the baton is being passed.

    def wake(self, turn):
        if turn.is_waiting:
            turn.is_waiting = False
            self.conditions.pop(turn, None)
            self.ready.append(turn)

    def wait(self, turn, seconds=None):
        """Lets other threads run until one of them wakes `turn`, or until the time has passed."""
        if seconds is not None:
            # Time must pass even for a tiny delay, or a loop that sleeps for "the remaining time"
            # would never get past a rounding error.
            deadline_us = tester.now_us + max(1, math.ceil(seconds * 1e6))
            heapq.heappush(self.deadlines, (deadline_us, self.switches, turn))
        self.switch()
        self.resume(turn)

    def wait_until(self, condition, seconds=None):
        if seconds is not None and seconds <= 0:
            self.count_poll()
        elif not condition():
            turn = Turn()
            self.conditions[turn] = condition
            self.wait(turn, seconds)

    def sleep(self, seconds):
        if seconds < 0:
            raise ValueError("sleep length must be non-negative")
        self.wait(Turn(), seconds)

    def count_poll(self):
        """Lets time pass for a loop that keeps checking the clock, a lock or its input."""
        self.polls += 1
        if self.polls > FREE_POLLS:
            self.sleep(0.001)
            self.polls = FREE_POLLS - POLLS_PER_MS

    def switch(self):
        """Passes the baton to the next thread. If there is none, takes steps until there is."""
        self.switches += 1
        self.running = None
        while not self.ready:
            for turn in [turn for turn, condition in self.conditions.items() if condition()]:
                self.wake(turn)
            if not self.ready:
                self.next_step()
        self.ready.popleft().baton.release()

    def resume(self, turn):
        turn.baton.acquire()
        self.running = _thread.get_ident()

    def next_step(self):
        deadlines = self.deadlines
        while deadlines and not deadlines[0][2].is_waiting:
            heapq.heappop(deadlines)
        if tester.is_in_step:  # The first step begins only after the program has started up.
            tester.end_step(wake_us=deadlines[0][0] if deadlines else None)
        tester.begin_step()
        self.polls = 0
        while deadlines and deadlines[0][0] <= tester.now_us:
            self.wake(heapq.heappop(deadlines)[2])

    def start_thread(self, real_start, function, *args, **kwargs):
        def run(*args, **kwargs):
            self.resume(turn)
            try:
                function(*args, **kwargs)
            finally:
                self.switch()

        turn = Turn()
        handle = real_start(run, *args, **kwargs)
        self.wake(turn)
        return handle

    def watch(self):
        """Runs in real time, and reports a thread that never lets the others have their turn."""
        seen = None
        while True:
            real_sleep(1)
            if not self.running or seen != self.switches:
                seen = self.switches
                seconds = 0
            elif (seconds := seconds + 1) >= STUCK_SECONDS and (self.ready or self.conditions):
                frame = sys._current_frames().get(self.running)
                escape(f"kept its other threads from running for {seconds} s of real time", frame)


class Lock:
    """Replaces `threading.Lock`. The first turn in the queue holds the lock."""

    def __init__(self):
        self._queue = deque()

    def acquire(self, blocking=True, timeout=-1):
        scheduler.count_poll()
        if not self._queue:
            self._queue.append(None)  # A thread that doesn't have to wait needs no turn.
            return True
        if not blocking or timeout == 0:
            return False
        turn = Turn()
        self._queue.append(turn)
        scheduler.wait(turn, None if timeout < 0 else timeout)
        # After a timeout, the turn is still in line. Otherwise it is first, or already released.
        if turn in self._queue and self._queue[0] is not turn:
            self._queue.remove(turn)
            return False
        return True

    def release(self, *_):
        if not self._queue:
            raise RuntimeError("release unlocked lock")
        self._queue.popleft()
        if self._queue:
            scheduler.wake(self._queue[0])

    def locked(self):
        return bool(self._queue)

    __enter__ = acquire
    __exit__ = release
    _at_fork_reinit = __init__


class StandardFile(io.RawIOBase):
    """Standard input or output, underneath Python's usual buffering and decoding."""

    def __init__(self, fd):
        self.name = fd

    def fileno(self):
        return self.name

    def readable(self):
        return self.name == 0

    def writable(self):
        return self.name == 1

    def readinto(self, buffer):
        try:
            data = os.read(0, len(buffer))
        except BlockingIOError:
            return None
        buffer[: len(data)] = data
        return len(data)

    def write(self, data):
        return tester.collect(data)


def escape(what, frame=None):
    """Tells the tester what the program did that we can't repeat, and where, and exits."""
    frame = frame or sys._getframe()
    library = (os.path.dirname(os.__file__), __file__, "<frozen")
    while frame.f_back and frame.f_code.co_filename.startswith(library):
        frame = frame.f_back
    place = f"{os.path.basename(frame.f_code.co_filename)}:{frame.f_lineno}"
    tester.end_step(escape=f"{what} at {place}")
    real_exit(1)


def replace(module, name, function):
    """Replaces a built-in function, if it exists. `function` gets the original as an argument."""
    if hasattr(module, name):
        # Like a built-in, a bound method can be stored in a class without gaining a `self`.
        setattr(module, name, MethodType(function, getattr(module, name)))


def forbid(module, name, what):
    replace(module, name, lambda *_, **__: escape(what))


def serial_number(value):
    """Stands in for an address, so that a set of futures, say, always has the same order."""
    if not hasattr(value, "_serial_number"):
        value._serial_number = next(serial_numbers)
    return value._serial_number


def simulate_threads():
    def is_running(thread):
        return threading._active.get(thread.ident) is thread and thread not in ended

    def is_alive(thread):
        scheduler.count_poll()
        return is_running(thread)

    def join(thread, timeout=None):
        real_join(thread, 0)  # This raises the usual errors.
        scheduler.wait_until(lambda: not is_running(thread), timeout)

    def join_all():
        """Waits for the other threads after the main one has ended, as Python does."""
        ended.append(threading.main_thread())
        while others := [it for it in threading.enumerate() if is_running(it) and not it.daemon]:
            others[0].join()

    ended = []
    real_join = threading.Thread.join
    threading.Thread.join = join
    threading.Thread.is_alive = is_alive
    threading._register_atexit(join_all)
    threading.Lock = threading._allocate_lock = Lock
    threading._CRLock = None  # The RLock that is written in Python builds on our Lock.
    threading._time = time.monotonic
    threading.Thread.__hash__ = serial_number
    this_thread = threading.local()
    replace(threading, "get_ident", lambda _: serial_number(this_thread))
    threading.main_thread()._set_ident()
    threading._active = {threading.get_ident(): threading.main_thread()}
    replace(threading, "_start_new_thread", scheduler.start_thread)  # Up to Python 3.12.
    replace(threading, "_start_joinable_thread", scheduler.start_thread)
    replace(_thread, "start_new_thread", scheduler.start_thread)
    replace(time, "sleep", lambda _, seconds: scheduler.sleep(seconds))
    replace(_signal, "pause", lambda _: scheduler.wait(Turn()))


def simulate_input_and_output():
    def read(real_read, fd, size):
        if fd != 0:
            return real_read(fd, size)
        if not tester.inbox and os.name == "posix" and not os.get_blocking(0):
            scheduler.count_poll()
            return real_read(fd, size)  # The pipe is empty, so this raises BlockingIOError.
        while not tester.inbox:
            scheduler.wait_until(tester.inbox.__len__)
        # One line at a time, because `select` can't see lines that wait in Python's buffer.
        line = tester.inbox.popleft()
        if size < len(line):
            tester.inbox.appendleft(line[size:])
        return line[:size]

    def wait_for_files(real_select, readers, writers, others, timeout=None):
        # Only the program itself writes to its other pipes, as asyncio does to wake its loop.
        def poll():
            readable, writable, failed = real_select(readers, writers, others, 0)
            return stdin + readable if tester.inbox else readable, writable, failed

        stdin = [file for file in readers if (file if type(file) is int else file.fileno()) == 0]
        scheduler.wait_until(lambda: any(poll()), timeout)
        return poll()

    def open_file(real_open, file, mode="r", buffering=-1, *args, **kwargs):
        if not isinstance(file, (int, str)) or file not in STANDARD_FILES:
            return real_open(file, mode, buffering, *args, **kwargs)
        stream = StandardFile(STANDARD_FILES[file])
        if buffering != 0:
            stream = io.BufferedReader(stream) if stream.readable() else io.BufferedWriter(stream)
        if "b" in mode:
            return stream
        return io.TextIOWrapper(
            stream, "utf-8", line_buffering=buffering == 1, write_through=buffering == 0
        )

    def exit_now(_, code):
        tester.flush()
        real_exit(code)

    replace(os, "read", read)
    replace(os, "write", lambda real, fd, data: tester.collect(data) if fd == 1 else real(fd, data))
    replace(os, "_exit", exit_now)
    atexit.register(tester.stop_collecting)
    replace(io, "open", open_file)
    builtins.open = io.open
    sys.stdin = sys.__stdin__ = os.fdopen(0)
    sys.stdout = sys.__stdout__ = os.fdopen(1, "w", 0 if sys.stdout.write_through else -1)
    replace(select, "select", wait_for_files)
    selectors.SelectSelector._select = select.select
    for name in ("DefaultSelector", "PollSelector", "EpollSelector", "KqueueSelector"):
        setattr(selectors, name, selectors.SelectSelector)


def simulate_clocks():
    def read_us(start_us):
        scheduler.count_poll()
        return start_us + tester.now_us

    def replace_clock(name, start_us):
        replace(time, name, lambda _, *clock: read_us(start_us(*clock)) / 1e6)
        replace(time, name + "_ns", lambda _, *clock: read_us(start_us(*clock)) * 1000 + offset_ns)

    # Nodes that start at the same moment must still differ if they use the time as a seed.
    offset_ns = entropy.getrandbits(32) % 1000
    replace_clock("time", lambda: EPOCH_US)
    replace_clock("clock_gettime", lambda clock: EPOCH_US if clock == time.CLOCK_REALTIME else 0)
    for name in ("monotonic", "perf_counter", "process_time", "thread_time"):
        replace_clock(name, lambda: 0)
    for name in ("gmtime", "localtime", "ctime"):
        replace(time, name, lambda real, when=None: real(time.time() if when is None else when))
    replace(time, "asctime", lambda real, when=None: real(when or time.localtime()))
    replace(time, "strftime", lambda real, form, when=None: real(form, when or time.localtime()))


def simulate_randomness():
    def draw_bytes(_, size, flags=0):
        return entropy.getrandbits(8 * size).to_bytes(size, "little")

    replace(os, "urandom", draw_bytes)
    replace(os, "getrandom", draw_bytes)
    pid = 2**22 + entropy.getrandbits(30)  # No real process has such a high id.
    replace(os, "getpid", lambda _: pid)


def detect_escapes():
    sys.addaudithook(lambda event, _: event in ESCAPES and escape(ESCAPES[event]))
    replace(os, "dup", lambda real, fd: escape("duplicated its input") if fd == 0 else real(fd))
    for name in ("alarm", "setitimer"):
        forbid(_signal, name, "set a signal timer")
    for name in ("poll", "epoll", "kqueue"):
        forbid(select, name, f"used select.{name} rather than select.select or selectors")
    _thread.start_new_thread(scheduler.watch, ())


def patch_random(random):
    def seed(self, a=None, version=2):
        real_seed(self, entropy.getrandbits(128) if a is None else a, version)

    real_seed = random.Random.seed
    random.Random.seed = seed
    random._urandom = os.urandom
    random.seed = random._inst.seed
    random.seed()


def patch_datetime(module):
    class datetime(module.datetime):
        __module__ = "datetime"
        __qualname__ = "datetime"

        @classmethod
        def now(cls, tz=None):
            return cls.fromtimestamp(time.time(), tz)

        @classmethod
        def utcnow(cls):
            return cls.now(module.timezone.utc).replace(tzinfo=None)

    module.datetime = datetime


def patch_uuid(uuid):
    uuid._generate_time_safe = uuid._UuidCreate = None  # These read the real clock.
    uuid._node = 0x02_00_00_00_00_01  # The machine's network address.


def patch_queue(queue):
    queue.SimpleQueue = queue._PySimpleQueue


def patch_futures(futures):
    futures.Future.__hash__ = serial_number


def patch_asyncio(asyncio):
    def as_completed(real, awaitables, **options):
        # The original puts coroutines into a set before it starts them.
        return real([asyncio.ensure_future(it) for it in dict.fromkeys(awaitables)], **options)

    asyncio.tasks.Task = type("Task", (asyncio.Task,), {"__hash__": serial_number})
    asyncio.futures.Future = type("Future", (asyncio.Future,), {"__hash__": serial_number})
    replace(asyncio, "as_completed", as_completed)


PATCHES = {
    "random": patch_random,
    "datetime": patch_datetime,
    "uuid": patch_uuid,
    "queue": patch_queue,
    "concurrent.futures": patch_futures,
    "asyncio": patch_asyncio,
    "multiprocessing.process": lambda it: forbid(it.BaseProcess, "start", "started a process"),
    "uvloop": lambda _: escape("imported uvloop"),
}


class Patcher:
    """Patches a module when the program imports it. Importing them all would slow each restart."""

    def find_spec(self, name, path, target=None):
        def load_and_patch(real_load, module):
            real_load(module)
            PATCHES[name](module)

        spec = PathFinder.find_spec(name, path) if name in PATCHES else None
        if spec:
            replace(spec.loader, "exec_module", load_and_patch)
        return spec


def import_shadowed_module():
    """Runs the installation's own sitecustomize, which Homebrew needs to find its packages."""
    others = [path for path in sys.path if path != os.path.dirname(__file__)]
    if spec := PathFinder.find_spec(__name__, others):
        module = type(sys)(__name__)
        module.__file__ = spec.origin
        spec.loader.exec_module(module)


import_shadowed_module()
if "ENSEMBLE_NODE_START_US" in os.environ:
    # Without this variable, a program that knows the protocol leaves the protocol to us.
    tester = Tester(int(os.environ.pop("ENSEMBLE_NODE_START_US")))
    scheduler = Scheduler()
    # The program may use the seed too, and must not get the same numbers twice.
    entropy = _random.Random()
    entropy.seed(2**32 + int(os.environ["ENSEMBLE_NODE_SEED"]))
    serial_numbers = itertools.count(1)
    detect_escapes()
    simulate_clocks()
    simulate_randomness()
    simulate_threads()
    simulate_input_and_output()
    sys.meta_path.insert(0, Patcher())
    for name in PATCHES:
        if name in sys.modules:
            PATCHES[name](sys.modules[name])
