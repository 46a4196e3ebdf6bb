#!/usr/bin/env node
// An echo node that knows nothing about Ensemble. It keeps sending itself the readings of Node's
// clocks and random sources, so that a test can check that a simulation repeats all of them.

const crypto = require("node:crypto");
const { readFile } = require("node:fs/promises");
const { createInterface } = require("node:readline");
const { setInterval: ticks, setTimeout: sleep } = require("node:timers/promises");
const { promisify } = require("node:util");

let id;
const send = (dest, body) => console.log(JSON.stringify({ src: id, dest, body }));

async function probe() {
  clearTimeout(Number(setTimeout(() => process.exit(1), 10)));
  await sleep(Math.random() * 50);
  await promisify(setTimeout)(crypto.randomInt(50));
  // In real time, these could finish in any order.
  const order = [];
  await Promise.all([
    readFile(__filename).then(() => order.push("file")),
    promisify(crypto.pbkdf2)("", "", 10, 8, "sha256").then(() => order.push("hash")),
    new Promise(setImmediate).then(() => order.push("immediate")),
    new Promise((done) => (AbortSignal.timeout(1).onabort = done)).then(() => order.push("abort")),
  ]);
  const clocks = [new Date(), performance.now(), process.hrtime(), process.uptime()];
  const words = [...crypto.webcrypto.getRandomValues(new Uint32Array(2))];
  const ids = [crypto.randomUUID(), crypto.randomBytes(4).toString("hex"), words, process.pid];
  const ms = Date.now() - Date.parse("2025-01-01T00:00:00Z");
  send(id, { type: "probe", ms, draw: Math.random(), noise: [order, clocks, ids] });
}

async function keepProbing() {
  for await (const _ of ticks(200)) probe();
}

const lines = createInterface({ input: process.stdin });
lines.on("close", () => process.exit());
lines.on("line", (line) => {
  const { src, body } = JSON.parse(line);
  if (body.type === "init") {
    id = body.node_id;
    send(src, { type: "init_ok", in_reply_to: body.msg_id });
    keepProbing();
  } else if (body.type === "echo") {
    send(src, { type: "echo_ok", in_reply_to: body.msg_id, echo: body.echo });
  }
});
