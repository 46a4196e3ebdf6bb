#!/usr/bin/env node
// A node that speaks Maelstrom's protocol: one JSON message per line on standard input and output.
// Log with console.error, never with console.log: standard output is the network.

import { createInterface } from "node:readline";
import timers from "node:timers/promises";

const NOT_SUPPORTED = 10;

/** Converts the values that JSON lacks. */
function toPlain(_key, value) {
  if (value instanceof Set) return [...value];
  if (value instanceof Map) return Object.fromEntries(value);
  return typeof value === "bigint" ? String(value) : value;
}

class Node {
  id = null;
  /** The names of all other nodes. */
  peers = [];
  /** Returns the time in whole milliseconds. */
  now = () => Date.now();
  /** Returns a random number that is at least 0 and less than 1. */
  random = () => Math.random();
  #handlers = new Map([["init", (request) => this.init(request)]]);
  #lastMessageId = 0;
  /** It starts at random, so that a response from before a restart can't match a new request. */
  #lastRpcId = Math.ceil(Math.random() * 1e6) * 1e6;
  #pendingRpcs = new Map();
  #describe = null;
  #reportedState = "null";
  #nextTurn = null;
  #currentMessage = null;

  /** Sets the function that handles the messages of this type. It may be async. */
  on(type, handler) {
    this.#handlers.set(type, handler);
  }

  /** Runs a function once, after this delay or 1 ms, whichever is longer. */
  after(milliseconds, action) {
    setTimeout(() => (this.id ? this.#call(action) : this.after(1, action)), milliseconds);
  }

  /** Runs a function periodically after `init`, for example to retry. */
  every(milliseconds, action) {
    this.after(milliseconds, () => {
      this.#call(action);
      this.every(milliseconds, action);
    });
  }

  /** Sets a function that returns an object for the report to show whenever it changes. */
  state(describe) {
    // Only Ensemble's tester sets this variable. The original Maelstrom accepts only messages.
    if (process.env.ENSEMBLE_NODE_SEED) this.#describe = describe;
  }

  /** Sends a message, which may get lost. Returns the `in_reply_to` of its response. */
  send(destination, body) {
    return this.#write(destination, body, ++this.#lastMessageId);
  }

  /** Responds to a request. The type is the request's plus `_ok`, unless you give one. */
  reply({ src, body }, fields = {}) {
    this.send(src, { type: `${body.type}_ok`, in_reply_to: body.msg_id, ...fields });
  }

  /**
   * Sends a request and returns the body of its response. An error response is thrown as an error
   * with its `code`. A timeout has the code 0, and means that the request may still take effect.
   */
  async rpc(destination, body, timeoutMs = 1000) {
    const id = this.#write(destination, body, ++this.#lastRpcId);
    let timer;
    const response = await new Promise((resolve) => {
      this.#pendingRpcs.set(id, resolve);
      timer = setTimeout(resolve, timeoutMs, { type: "error", code: 0, text: "timed out" });
    });
    clearTimeout(timer);
    this.#pendingRpcs.delete(id);
    this.#reportState();
    if (response.type !== "error") return response;
    const error = new Error(`${body.type} to ${destination} failed: ${response.text}`);
    throw Object.assign(error, { code: response.code, text: response.text });
  }

  /** Handles `init`. If you have your own handler, say to load a file, call this first. */
  init(request) {
    this.id = request.body.node_id;
    this.peers = request.body.node_ids.filter((name) => name !== this.id);
    console.error("started as", this.id);
    this.reply(request);
  }

  /** Handles messages until standard input ends, and then exits. */
  async run() {
    for await (const line of createInterface({ input: process.stdin })) {
      this.#currentMessage = JSON.parse(line);
      this.#call(() => this.#handle(this.#currentMessage));
      await this.#reportState();
      this.#currentMessage = null;
    }
    process.stdout.write("", () => process.exit(0));
  }

  #handle(message) {
    const { type, in_reply_to: inReplyTo } = message.body;
    if (this.#pendingRpcs.has(inReplyTo)) return this.#pendingRpcs.get(inReplyTo)(message.body);
    if (this.#handlers.has(type)) return this.#handlers.get(type)(message);
    if (inReplyTo !== undefined) return; // Nobody is waiting for this response.
    this.reply(message, { type: "error", code: NOT_SUPPORTED, text: `no ${type} handler` });
  }

  #write(dest, body, id) {
    const line = JSON.stringify({ src: this.id, dest, body: { ...body, msg_id: id } });
    process.stdout.write(`${line}\n`);
    this.#reportState();
    return id;
  }

  /** Runs a handler or a timer. If it is async, the state may change again when it finishes. */
  async #call(action) {
    this.#reportState();
    await action();
    this.#reportState();
  }

  /** Reports a changed state, once the current code and the functions that it resumes have run. */
  async #reportState() {
    if (!this.#describe) return;
    if (this.#nextTurn) return this.#nextTurn; // A report is already scheduled.
    this.#nextTurn = timers.setImmediate();
    await this.#nextTurn;
    this.#nextTurn = null;
    const state = JSON.stringify(this.#describe() ?? null, toPlain);
    if (state === this.#reportedState) return;
    this.#reportedState = state;
    process.stdout.write(`{"step":{"id":${this.#currentMessage?.id ?? null},"state":${state}}}\n`);
  }
}

const node = new Node();

node.on("echo", (request) => node.reply(request, { echo: request.body.echo }));

// Add your handlers and timers here.

node.run();
