#!/usr/bin/env node
// A node that speaks Maelstrom's protocol: one JSON message per line on standard input and output.
// Log with console.error, never with console.log: standard output is the network.

import process from "node:process";
import { createInterface } from "node:readline";

const NOT_SUPPORTED = 10;

class Node {
  id = null;
  /** The names of all other nodes. */
  peers = [];
  #lastMessageId = 0;
  #handlers = new Map([["init", (request) => this.#init(request)]]);
  #timers = [];

  /** Sets the function that handles the messages of this type. */
  on(type, handler) {
    this.#handlers.set(type, handler);
  }

  /** Runs a function periodically after `init`, for example to retry. */
  every(milliseconds, action) {
    this.#timers.push({ milliseconds, action });
  }

  /** Sends a message, which may get lost. Returns the `in_reply_to` of its response. */
  send(destination, body) {
    this.#lastMessageId += 1;
    const numbered = { ...body, msg_id: this.#lastMessageId };
    const line = JSON.stringify({ src: this.id, dest: destination, body: numbered });
    process.stdout.write(`${line}\n`);
    return this.#lastMessageId;
  }

  /** Responds to a request. The type is the request's plus `_ok`, unless you give one. */
  reply({ src, body }, fields = {}) {
    this.send(src, { type: `${body.type}_ok`, in_reply_to: body.msg_id, ...fields });
  }

  /** Handles messages and timers until standard input ends. */
  run() {
    createInterface({ input: process.stdin }).on("line", (line) => this.#handle(JSON.parse(line)));
  }

  #handle(message) {
    const { type, in_reply_to: inReplyTo } = message.body;
    const handler = this.#handlers.get(type);
    if (handler) {
      handler(message);
    } else if (inReplyTo === undefined) {
      this.reply(message, { type: "error", code: NOT_SUPPORTED, text: `no ${type} handler` });
    }
  }

  #init(request) {
    this.id = request.body.node_id;
    this.peers = request.body.node_ids.filter((name) => name !== this.id);
    console.error("started as", this.id);
    this.reply(request);
    for (const { milliseconds, action } of this.#timers) {
      setInterval(action, milliseconds).unref();
    }
  }
}

const node = new Node();

node.on("echo", (request) => node.reply(request, { echo: request.body.echo }));

// Add your handlers and timers here.

node.run();
