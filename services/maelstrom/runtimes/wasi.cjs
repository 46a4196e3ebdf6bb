// Runs a WebAssembly program in virtual time: `node wasi.cjs MODULE.wasm ARGUMENTS…`.
//
// A program that is built for WASI, as with `GOOS=wasip1 GOARCH=wasm go build`, has one thread and
// reaches the world only through the functions that it imports. We answer the ones for the clock,
// random bytes, waiting and the standard streams, and leave the files to Node.js. When every
// goroutine is blocked, Go calls poll_oneoff to wait for input or for its next timer. That call
// ends a step of the simulation protocol (see OPERATIONS.md), which we speak on the program's
// behalf. The program sees only ordinary Maelstrom messages.
//
// The functions take pointers into the program's memory, and return an error number. The layouts
// are in the specification of WASI preview 1.
"use strict";

process.removeAllListeners("warning"); // The log belongs to the program.
const { createHash } = require("node:crypto");
const fs = require("node:fs");
const { WASI } = require("node:wasi");
const { setFlagsFromString } = require("node:v8");

setFlagsFromString("--no-turbo-fast-api-calls"); // They can crash node:wasi in Node.js 22.
// Compiling only what runs, and optimizing only what runs a lot, halves the time to start.
setFlagsFromString("--wasm-lazy-compilation --wasm-tiering-budget=100000000");

const [STDIN, STDOUT, STDERR] = [0, 1, 2];
const [SUCCESS, EAGAIN, ENOTCAPABLE] = [0, 6, 76];
const [WALL_CLOCK, CLOCK_EVENT, NONBLOCK] = [0, 0, 4];
const SEED = Number(process.env.ENSEMBLE_NODE_SEED);
// The nanoseconds keep nodes that seed their random numbers with the time from being twins.
const EPOCH_NS = BigInt(Date.UTC(2025, 0, 1)) * 1_000_000n + BigInt(SEED % 1000);
// A step with this many calls is waiting for something that can't happen until the step ends.
const SPIN_LIMIT = 2_500_000;
const BUFFER_BYTES = 1 << 16;
const LINE_BYTES = 32 << 20;
// These variables describe the terminal or the toolchain, not the program's settings.
const SESSION_VARIABLES = new Set(
  `_ CC CGO_ENABLED CI ENSEMBLE_NODE_START_US GOARCH GOMAXPROCS GOOS GOPATH GOROOT HOME HOST
  HOSTNAME LANG LOGNAME NAME OS PATH PS1 SHELL STY TEMP TERM TMP TZ USER`.split(/\s+/),
);

// Text is kept in Latin-1 strings, in which each character is one byte.
let received = ""; // From the tester, after the last whole line.
let input = ""; // Messages that the program has yet to read.
let unfinishedLine = ""; // From the program, after its last whole line.
let output = ""; // Lines that the tester has yet to get.
let firstMessage; // Held back until the program has finished starting, as in a real test.
let state; // What the program has reported in this step.
let nowNs = 0n;
let hasTicked = false; // Whether the program has read the wall clock since its last log line.
let spins = 0;
let naps = 0;
let draws = 0;
let stdinFlags = 0;

const [modulePath, ...programArguments] = process.argv.slice(2);
const binary = fs.readFileSync(modulePath);
const chunk = Buffer.alloc(BUFFER_BYTES);
let instance;
let view = Buffer.alloc(0);

/** The program's memory. A view of it becomes empty when the memory grows. */
function memory() {
  if (view.length === 0) view = Buffer.from(instance.exports.memory.buffer);
  return view;
}

/** The pieces of memory that an array of iovecs points to. */
function buffers(iovecs, count) {
  return Array.from({ length: count }, (_, index) => {
    const start = memory().readUInt32LE(iovecs + 8 * index);
    return memory().subarray(start, start + memory().readUInt32LE(iovecs + 8 * index + 4));
  });
}

/** Repeats a read or a write until the pipe is ready, in case the pipe doesn't block. */
function whenReady(transfer) {
  for (;;) {
    try {
      return transfer();
    } catch (error) {
      if (error.code !== "EAGAIN") process.exit(1); // The tester is gone.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
    }
  }
}

function write(fd, text, encoding = "latin1") {
  let rest = Buffer.from(text, encoding);
  while (rest.length > 0) rest = rest.subarray(whenReady(() => fs.writeSync(fd, rest)));
}

function endStep(step) {
  const line = Buffer.from(JSON.stringify({ step: { ...step, state } })).toString("latin1");
  write(STDOUT, `${output}${line}\n`);
  output = "";
  state = undefined;
}

/** Waits for the tester's next line, sets the clock, and returns the line's message, if any. */
function beginStep() {
  while (!received.includes("\n")) {
    const length = whenReady(() => fs.readSync(STDIN, chunk));
    if (length === 0) process.exit(0);
    received += chunk.toString("latin1", 0, length);
  }
  const line = received.slice(0, received.indexOf("\n"));
  received = received.slice(line.length + 1);
  const [, message, nowUs] = line.match(/^(?:\{|(.*),) ?"now_us": ?(\d+)\}$/s);
  if (nowNs < BigInt(nowUs) * 1000n) nowNs = BigInt(nowUs) * 1000n;
  spins = naps = 0;
  hasTicked = false;
  return message ? `${message}}\n` : "";
}

/** Lets the rest of the cluster run until a message arrives or the deadline, if any, has passed. */
function block(deadlineNs) {
  if (firstMessage === undefined) {
    // A real timer is always a little late, and programs rely on that: `elapsed > timeout`.
    endStep({ wake_us: deadlineNs && Number(deadlineNs / 1000n + 1n) });
  }
  input += firstMessage ?? beginStep();
  firstMessage = undefined;
}

function exit(code) {
  write(STDOUT, output + unfinishedLine);
  process.exit(code);
}

/** Ends the run without a verdict. The phrase follows the node's name in the tester's message. */
function escape(phrase) {
  endStep({ escape: phrase });
  process.exit(1);
}

function countSpin(activity, limit = SPIN_LIMIT) {
  if (++spins > limit) escape(`kept ${activity} without ever blocking`);
  return SUCCESS;
}

/** Collects the program's standard output. Its own step lines only report its state. */
function print(text) {
  const lines = text.split("\n");
  lines[0] = unfinishedLine + lines[0];
  unfinishedLine = lines.pop();
  for (const line of lines) {
    if (!line.startsWith('{"step"') || !keepState(line)) output += `${line}\n`;
  }
  if (unfinishedLine.length > LINE_BYTES) exit(1); // The tester explains that it is too long.
  if (output.length > BUFFER_BYTES) {
    write(STDOUT, output);
    output = "";
  }
}

function keepState(line) {
  try {
    state = JSON.parse(Buffer.from(line, "latin1")).step.state ?? state;
    return true;
  } catch {
    return false; // The tester explains what is wrong with the line.
  }
}

function log(text) {
  // Take back the tick of a log line's timestamp, so that logging doesn't change later readings.
  if (hasTicked && /\d\d:\d\d:\d\d/.test(text)) nowNs -= 1n;
  hasTicked = false;
  write(STDERR, text); // At once, because the step may never end.
}

/** The variables that the program names. Any other would only shift its garbage collections. */
function environment() {
  const names = Object.keys(process.env).sort();
  const named = names.filter((name) => !SESSION_VARIABLES.has(name) && binary.includes(name));
  const settings = Object.fromEntries(named.map((name) => [name, process.env[name]]));
  // A collection reorders goroutines, and log lines move it, so a short run should have none.
  return { GOGC: "400", ...settings, PWD: "/node", TMPDIR: "/tmp" };
}

// The program never learns the real paths, which differ from run to run. C looks for ".".
const wasi = new WASI({
  version: "preview1",
  args: ["node.wasm", ...programArguments],
  env: environment(),
  preopens: { "/node": ".", "/tmp": ".", ".": "." },
});
const real = wasi.wasiImport;

const simulated = {
  clock_time_get(clock, _precision, result) {
    // Each time.Now() takes a nanosecond, because programs use it for ids and to order writes.
    if (clock === WALL_CLOCK) {
      nowNs += 1n;
      hasTicked = true;
    }
    memory().writeBigUInt64LE(EPOCH_NS + nowNs, result);
    return countSpin("reading the clock or yielding");
  },

  random_get(start, length) {
    const hash = createHash("shake256", { outputLength: length }).update(`${SEED} ${draws++}`);
    hash.digest().copy(memory(), start);
    return SUCCESS;
  },

  poll_oneoff(subscriptions, events, count, result) {
    const waits = Array.from({ length: count }, (_, index) => {
      const fields = memory().subarray(subscriptions + 48 * index);
      const wait = { userData: fields.readBigUInt64LE(0), type: fields[8] };
      if (wait.type !== CLOCK_EVENT) return { ...wait, fd: fields.readUInt32LE(16) };
      const timeoutNs = fields.readBigUInt64LE(24);
      // Go sleeps twice for 1 ms before it reports a panic, which must stay in its own step.
      const isNap = count === 1 && timeoutNs === 1_000_000n && stdinFlags & NONBLOCK;
      if (isNap && naps++ < 2) return { ...wait, dueNs: nowNs };
      const isAbsolute = fields[40] & 1;
      return { ...wait, dueNs: timeoutNs + (isAbsolute ? -EPOCH_NS : nowNs) };
    });
    const isReady = ({ type, fd, dueNs }) =>
      type === CLOCK_EVENT ? dueNs <= nowNs : fd !== STDIN || input !== "";
    const deadlines = waits.flatMap((wait) => wait.dueNs ?? []).sort((a, b) => Number(a - b));
    while (!waits.some(isReady)) block(deadlines[0]);
    const ready = waits.filter(isReady);
    ready.forEach(({ userData, type }, index) => {
      const event = memory().subarray(events + 32 * index, events + 32 * (index + 1));
      event.fill(0).writeBigUInt64LE(userData);
      event[10] = type;
    });
    memory().writeUInt32LE(ready.length, result);
    return countSpin("polling");
  },

  fd_read(fd, iovecs, count, result) {
    if (fd !== STDIN) return real.fd_read(fd, iovecs, count, result);
    if (input === "" && stdinFlags & NONBLOCK) return EAGAIN;
    while (input === "") block();
    const available = input.length;
    for (const buffer of buffers(iovecs, count)) {
      input = input.slice(buffer.write(input.slice(0, buffer.length), "latin1"));
    }
    memory().writeUInt32LE(available - input.length, result);
    return SUCCESS;
  },

  fd_write(fd, iovecs, count, result) {
    if (fd !== STDOUT && fd !== STDERR) return real.fd_write(fd, iovecs, count, result);
    const text = Buffer.concat(buffers(iovecs, count)).toString("latin1");
    if (fd === STDOUT) print(text);
    else log(text);
    memory().writeUInt32LE(text.length, result);
    return SUCCESS;
  },

  // Go makes the standard streams nonblocking, so that other goroutines run while one waits for
  // input. We only pretend to do so, because our own reads must block.
  fd_fdstat_set_flags(fd, flags) {
    if (fd === STDIN) stdinFlags = flags;
    return fd > STDERR ? real.fd_fdstat_set_flags(fd, flags) : SUCCESS;
  },

  fd_fdstat_get(fd, result) {
    if (fd > STDERR) return real.fd_fdstat_get(fd, result);
    memory().fill(0, result, result + 24);
    memory().writeUInt16LE(fd === STDIN ? stdinFlags : 0, result + 2);
    return SUCCESS;
  },

  path_open(directory, flags, path, length, ...rest) {
    const error = real.path_open(directory, flags, path, length, ...rest);
    if (directory !== -1 && error !== ENOTCAPABLE) return error;
    const name = memory().toString("utf8", path, path + length);
    escape(`opened a file outside its working directory (${name})`);
  },

  fd_sync: () => SUCCESS, // Writes survive a kill anyway, and a real disk is slow.
  sched_yield: () => countSpin("waiting for a signal (signal.Notify) or a thread", SPIN_LIMIT / 10),
  sock_accept: () => escape("used a socket"),
  proc_exit: exit,
};

try {
  const compiled = new WebAssembly.Module(binary);
  if (WebAssembly.Module.imports(compiled).some(({ module }) => !module.startsWith("wasi_"))) {
    escape("isn't built for WASI, as with GOOS=wasip1 GOARCH=wasm go build -o node.wasm");
  }
  const imports = { wasi_snapshot_preview1: { ...real, ...simulated } };
  instance = new WebAssembly.Instance(compiled, imports);
  firstMessage = beginStep();
  wasi.start(instance);
  exit(0);
} catch (error) {
  const frames = error.stack.split("\n").filter((line) => line.includes("wasm://"));
  write(STDERR, [`${modulePath}: ${error.message}`, ...frames, ""].join("\n"), "utf8");
  if (error.message.includes("call stack")) escape("recursed too deeply for WebAssembly");
  exit(2);
}
