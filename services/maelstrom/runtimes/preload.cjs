// Runs an unmodified Node.js program in virtual time. In a simulation, the tester loads this file
// with `--require`, and it speaks the simulation protocol (OPERATIONS.md) on the program's behalf.
//
// The program gets standard streams, clocks and random numbers that we control. An async hook
// tells us about everything else that could wake it up later: we take over its timers, wait for
// its file operations, and report the rest, such as a socket, as an escape from the simulation.
// When the program has nothing left to do, we end the step and block until the next one begins.

"use strict";

if (process.env.ENSEMBLE_NODE_START_US === undefined) return;
const START_US = Number(process.env.ENSEMBLE_NODE_START_US);
// A program that knows the simulation protocol must not speak it too.
delete process.env.ENSEMBLE_NODE_START_US;
// With a single worker thread, asynchronous file operations finish in the order that they began.
process.env.UV_THREADPOOL_SIZE = "1";

const { AsyncResource, createHook } = require("node:async_hooks");
const childProcess = require("node:child_process");
const crypto = require("node:crypto");
const fs = require("node:fs");
const { Readable, Writable } = require("node:stream");
const timers = require("node:timers");
const timerPromises = require("node:timers/promises");

// The originals of the functions that we replace, and that the program might replace too.
const real = { ...fs, ...timers, wait: Atomics.wait, kill: process.kill, pid: process.pid };
let nowUs = START_US;

function define(object, name, value) {
  Object.defineProperty(object, name, { value, configurable: true, writable: true });
}

// Standard input and output. Our strings are Latin-1, which preserves every byte.

const OUTPUT_BYTES = 1 << 16;
/** This is more than the tester allows, so it will report a line that we give up on. */
const LINE_BYTES = 17 << 20;
const inputBuffer = Buffer.alloc(1 << 16);
let input = "";
let output = "";
let partialLine = "";
let reportedState;
let isInStep = false;

/** Retries a read or a write for as long as a nonblocking pipe isn't ready. */
function blocking(operation) {
  for (;;) {
    try {
      return operation();
    } catch (error) {
      if (error.code !== "EAGAIN" && error.code !== "EINTR") throw error;
      real.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1);
    }
  }
}

function writeAll(fd, bytes) {
  for (let at = 0; at < bytes.length; ) at += blocking(() => real.writeSync(fd, bytes, at));
}

function flush(lastLine = "") {
  writeAll(1, Buffer.concat([Buffer.from(output, "latin1"), Buffer.from(lastLine)]));
  output = "";
}

/** Collects the program's output. Its own step lines report a state, but don't end the step. */
function collect(bytes) {
  for (const [piece] of bytes.toString("latin1").matchAll(/[^\n]*\n|[^\n]+/g)) {
    partialLine += piece;
    if (!piece.endsWith("\n") && partialLine.length < LINE_BYTES) continue;
    if (/^\s*\{\s*"step"/.test(partialLine)) {
      reportedState = JSON.parse(Buffer.from(partialLine, "latin1")).step?.state ?? reportedState;
    } else {
      output += partialLine;
    }
    partialLine = "";
  }
  if (output.length > OUTPUT_BYTES) flush();
}

/** Ends the step and waits for the next one. Returns its message, or nothing for a wake-up. */
function nextStep(wakeUs) {
  if (isInStep) {
    flush(`${JSON.stringify({ step: { wake_us: wakeUs, state: reportedState } })}\n`);
    reportedState = undefined;
  }
  isInStep = true;
  spins = 0;
  while (!input.includes("\n")) {
    const length = blocking(() => real.readSync(0, inputBuffer));
    if (length === 0) process.exit();
    input += inputBuffer.toString("latin1", 0, length);
  }
  const line = input.slice(0, input.indexOf("\n"));
  input = input.slice(line.length + 1);
  // The time is always the last field, and it is the only field of a wake-up.
  nowUs = parseInt(line.slice(line.lastIndexOf(":") + 1));
  const comma = line.lastIndexOf(",");
  return comma < 0 ? undefined : Buffer.from(`${line.slice(0, comma)}}\n`, "latin1");
}

function standardStream(fd, stream) {
  return Object.assign(stream, { fd, ref: () => stream, unref: () => stream });
}

function writable(consume) {
  return new Writable({ write: (bytes, _encoding, done) => done(void consume(bytes)) });
}

const stdin = standardStream(0, new Readable({ read() {} }));
define(process, "stdin", stdin);
define(process, "stdout", standardStream(1, writable(collect)));
define(process, "stderr", standardStream(2, writable((bytes) => writeAll(2, bytes))));
// Flush after the program's own exit listeners, which may write too.
const { emit } = process;
process.emit = (event, ...values) => {
  const hasListeners = emit.call(process, event, ...values);
  if (event === "exit") flush(partialLine);
  return hasListeners;
};

// Some programs bypass the streams.
fs.writeSync = (fd, data, ...rest) => {
  if (fd !== 1) return real.writeSync(fd, data, ...rest);
  const [offset, length] = typeof data === "string" ? [] : rest;
  const bytes = Buffer.from(data).subarray(offset).subarray(0, length);
  collect(bytes);
  return bytes.length;
};
fs.read = new Proxy(real.read, {
  apply: (read, _fs, values) => (values[0] === 0 ? escape("called fs.read(0)") : read(...values)),
});
fs.openSync = (path, ...rest) => (path === "/dev/stdin" ? 0 : real.openSync(path, ...rest));
fs.createReadStream = (path, options) =>
  path === "/dev/stdin" || options?.fd === 0 ? stdin : real.createReadStream(path, options);
fs.readSync = (fd, buffer, ...rest) => {
  if (fd !== 0) return real.readSync(fd, buffer, ...rest);
  const range = typeof rest[0] === "object" ? rest[0] : { offset: rest[0], length: rest[1] };
  const { offset = 0, length = buffer.byteLength - offset } = range ?? {};
  // No timer can fire while the program blocks, so we don't ask for a wake-up.
  if (stdin.readableLength === 0) stdin.push(nextStep());
  return stdin.read(Math.min(length, stdin.readableLength))?.copy(buffer, offset) ?? 0;
};

// Escapes

/** The async resources that we can't make repeatable, by the type that Node gives them. */
const ESCAPES = [
  [/^(TCP|UDP|PIPE|GETADDRINFO|GETNAMEINFO|QUERYWRAP)/, "opened a network socket"],
  [/^PROCESSWRAP/, "started a child process"],
  [/^WORKER$/, "started a worker thread"],
  [/^(FSEVENTWRAP|STATWATCHER)/, "watched a file"],
  [/^(KEYGEN|KEYPAIRGEN|RANDOMBYTES|RANDOMPRIME)REQUEST/, "used real randomness"],
];
const SPIN_LIMIT = 1_000_000;
let spins = 0;

/** Tells the tester what the program did and where, and exits. */
function escape(action) {
  Error.stackTraceLimit = 100;
  const frames = new Error().stack.split("\n").filter((frame) => !frame.includes(__filename));
  const ownFrames = frames.filter((frame) => !/[ (]node:|node_modules/.test(frame));
  const place = ownFrames.join("\n").match(/([^/\\]+:\d+):\d+\)?$/m)?.[1];
  flush(`${JSON.stringify({ step: { escape: place ? `${action} at ${place}` : action } })}\n`);
  process.reallyExit(1);
}

/** Time stands still during a step, so a loop that polls for a change would never end. */
function countSpin(weight, action) {
  spins += weight;
  if (spins > SPIN_LIMIT) escape(action);
}

for (const name of ["execSync", "execFileSync", "spawnSync"]) {
  childProcess[name] = () => escape("started a child process");
}
Atomics.wait = Atomics.waitAsync = () => escape("waited in real time with Atomics");
globalThis.fetch = () => escape("called fetch");
define(globalThis, "MessageChannel", function () {
  escape("created a MessageChannel");
});

// Random numbers. They come from a stream cipher whose key is the seed.

const key = Buffer.from(process.env.ENSEMBLE_NODE_SEED.padStart(16));
const cipher = crypto.createCipheriv("aes-128-ctr", key, Buffer.alloc(16));
const randomBytes = (length) => cipher.update(Buffer.alloc(length));
const random = () => randomBytes(6).readUIntBE(0, 6) / 2 ** 48;

/** Returns a value, or passes it to the callback if there is one. */
const respond = (value, callback) => (callback ? process.nextTick(callback, null, value) : value);

Math.random = random;
crypto.randomBytes = (length, callback) => respond(randomBytes(length), callback);
crypto.randomInt = (...values) => {
  const [max, min = 0] = values.filter((value) => typeof value === "number").reverse();
  const callback = values.find((value) => typeof value === "function");
  return respond(min + Math.floor(random() * (max - min)), callback);
};
crypto.randomFillSync = crypto.webcrypto.getRandomValues = (array, offset = 0, length) => {
  const bytes = Buffer.from(array.buffer ?? array, array.byteOffset, array.byteLength);
  const width = array.BYTES_PER_ELEMENT ?? 1;
  randomBytes(length * width || bytes.length).copy(bytes, offset * width);
  return array;
};
crypto.randomUUID = crypto.webcrypto.randomUUID = () => {
  const hex = randomBytes(15).toString("hex");
  return hex.replace(/(.{8})(.{4})(.{3})(.{3})/, "$1-$2-4$3-8$4-");
};
// No real process has an id this high, so the program can't signal one by accident.
define(process, "pid", crypto.randomInt(2 ** 22, 2 ** 30));
process.kill = (pid, signal) => real.kill(pid === process.pid ? real.pid : pid, signal);

// Clocks

const EPOCH_MS = Date.UTC(2025, 0, 1);
/** Real nodes almost never read the same nanosecond, and some programs make ids that way. */
const OFFSET_NS = BigInt(crypto.randomInt(1000));

function readClockUs() {
  countSpin(1, "kept polling the clock in a loop");
  return nowUs;
}

const now = () => EPOCH_MS + Math.floor(readClockUs() / 1000);
Date.now = now;
globalThis.Date = Date.prototype.constructor = new Proxy(Date, {
  apply: (RealDate) => new RealDate(now()).toString(),
  construct: (RealDate, values, subclass) =>
    Reflect.construct(RealDate, values.length > 0 ? values : [now()], subclass),
});
define(performance, "timeOrigin", EPOCH_MS + START_US / 1000);
define(performance, "now", () => (readClockUs() - START_US) / 1e3);
process.uptime = () => (readClockUs() - START_US) / 1e6;
process.hrtime = ([seconds, nanoseconds] = [0, 0]) => {
  const elapsed = process.hrtime.bigint() - BigInt(seconds) * 10n ** 9n - BigInt(nanoseconds);
  return [Number(elapsed / 10n ** 9n), Number(elapsed % 10n ** 9n)];
};
process.hrtime.bigint = () => BigInt(readClockUs()) * 1000n + OFFSET_NS;

// Timers. Every timer function ends up creating one of Node's Timeout objects. We postpone its
// real deadline by weeks, and call its callback ourselves when the virtual deadline comes.

const IMMEDIATELY = -1;
/** The timers in the order of their deadlines. A cleared one stays until it reaches the front. */
const queue = [];
let isCreatingImmediate = false;

function adopt(timeout) {
  const delayUs = Math.trunc(timeout._idleTimeout) * 1000;
  timeout._idleTimeout = 2 ** 31 - 1;
  // The scope gives the callback the AsyncLocalStorage values of the code that set the timer.
  const timer = { timeout, scope: new AsyncResource("Scope") };
  timeout.refresh = () => {
    if (timer.dueUs !== undefined) queue.splice(queue.indexOf(timer), 1);
    timer.dueUs = isCreatingImmediate ? IMMEDIATELY : nowUs + delayUs;
    queue.splice(queue.findLastIndex((other) => other.dueUs <= timer.dueUs) + 1, 0, timer);
    return timeout;
  };
  timeout.refresh();
}

function takeTimer() {
  const timer = queue.shift();
  timer.dueUs = undefined;
  return timer;
}

function fire({ timeout, scope }) {
  const callback = timeout._onTimeout;
  if (timeout._repeat) {
    timeout.refresh();
  } else {
    // Release the real timer, but keep the callback, since the program may refresh the timer.
    real.clearTimeout(timeout);
    timeout._onTimeout = callback;
  }
  scope.runInAsyncScope(callback, timeout, ...(timeout._timerArgs ?? []));
}

// A real immediate would race with file operations, so ours is a timer that is always due.
globalThis.setImmediate = timers.setImmediate = (callback, ...values) => {
  countSpin(20, "kept polling with setImmediate");
  isCreatingImmediate = typeof callback === "function";
  const timeout = real.setTimeout(callback, 1, ...values);
  isCreatingImmediate = false;
  return timeout;
};
globalThis.clearImmediate = timers.clearImmediate = real.clearTimeout;
timerPromises.setImmediate = (value) => new Promise((resolve) => setImmediate(resolve, value));
timerPromises.scheduler.yield = timerPromises.setImmediate;
setImmediate[Symbol.for("nodejs.util.promisify.custom")] = timerPromises.setImmediate;
// Node clears a signal's timer when it collects the signal, so we keep the signal until it is due.
const { timeout: timeoutSignal } = AbortSignal;
AbortSignal.timeout = (delay) => {
  const signal = timeoutSignal(delay);
  real.setTimeout(() => signal, delay);
  return signal;
};

// The event loop

/** Whether the program may have given work to the worker thread since we last waited for it. */
let hasBackgroundWork = true;
/** The timers up to this time belong to the current step. */
let horizonUs = IMMEDIATELY;

function observe(_id, type, _trigger, resource) {
  if (["PROMISE", "TickObject", "Microtask", "Scope"].includes(type)) return;
  if (type === "Timeout") return adopt(resource);
  for (const [pattern, action] of ESCAPES) if (pattern.test(type)) escape(action);
  // A zlib stream starts more work without telling the hook, so we couldn't wait for it.
  if (type === "ZLIB") resource.write = () => escape("used zlib asynchronously");
  hasBackgroundWork = true;
}

/** Calls `runNext` once the program's promises, ticks and background work have all finished. */
function continueWhenIdle() {
  const check = () => (hasBackgroundWork ? continueWhenIdle() : runNext());
  // The worker thread gets to our request only after it has finished all earlier ones.
  if (hasBackgroundWork) real.access(__filename, check);
  else real.setImmediate(check);
  hasBackgroundWork = false;
}

/** Fires a timer that is due, or else begins the next step. */
function runNext() {
  // This comes first because the program may throw, and survive in an uncaughtException listener.
  continueWhenIdle();
  while (queue.length > 0 && !queue[0].timeout._onTimeout) takeTimer();
  if (queue[0]?.dueUs <= horizonUs) return fire(takeTimer());
  const message = nextStep(queue[0]?.dueUs);
  horizonUs = message ? IMMEDIATELY : nowUs;
  if (message) stdin.push(message);
}

// V8 compiles on threads that we can't wait for, and Node 18 uses WebAssembly to import CommonJS.
WebAssembly.compile = async (bytes) => new WebAssembly.Module(bytes);
WebAssembly.instantiate = async (source, imports) => {
  if (source instanceof WebAssembly.Module) return new WebAssembly.Instance(source, imports);
  const module = new WebAssembly.Module(source);
  return { module, instance: new WebAssembly.Instance(module, imports) };
};

require("node:module").syncBuiltinESMExports();
createHook({ init: observe }).enable();
continueWhenIdle();
