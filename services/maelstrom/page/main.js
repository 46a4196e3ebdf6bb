// Shows a running test and sends the user's commands. Much of the text comes from the program under
// test, so it is only ever inserted as text nodes.

import { byId, element, patch, set, setText } from "/page/dom.js";
import { count } from "/page/format.js";
import { fetchJson, postJson } from "/page/http.js";
import { Cluster } from "./cluster.js";

const POLL_MS = 150;
const RETRY_MS = 1000;
/** How many messages the page keeps, and how many of them it lists. */
const MESSAGES_LIMIT = 1000;
const LIST_LIMIT = 40;
const OUTCOMES = [
  ["succeeded", "passed"],
  ["failed", "failed"],
  ["unknown", "stale"],
];
const VERDICTS = {
  passed: "The test passed.",
  failed: "The test failed.",
  inconclusive: "The test is inconclusive.",
};

/** The selected nodes. The lists show the last one. */
const selected = new Set();
/** The last messages by their identity, because a dropped message arrives a second time. */
const messages = new Map();
const cluster = new Cluster(byId("stage-frame"), select);
let state = null;
let lastNumber = 0;
let isDragging = false;

const seconds = (us) => `${(us / 1e6).toFixed(2)} s`;
const line = (us, ...text) => element("li", element("time", seconds(us)), text);
const placeholder = (text) => element("li.soft", text);
const focusedNode = () => [...selected].at(-1);

function select(name) {
  if (!selected.delete(name)) selected.add(name);
  draw();
  drawLog().catch(showError);
}

function showError(error) {
  set(setText(byId("error"), error?.message ?? ""), { hidden: error === null });
}

function send(command) {
  return postJson("/commands", command).then(() => showError(null), showError);
}

function drawHeader({ workload, view, verdict }) {
  setText(byId("workload"), workload);
  const phase = view.phase || "starting";
  set(setText(byId("phase"), phase), { "data-state": phase === "running" ? "live" : "past" });
  setText(byId("clock"), `${(view.now_us / 1e6).toFixed(1)} s`);
  const pills = OUTCOMES.map(([name, color], index) => {
    const total = view.outcomes[index];
    const attributes = { "data-state": total > 0 && color };
    return element("span.pill.numbers", attributes, `${count(total)} ${name}`);
  });
  patch(byId("outcomes"), pills);
  set(byId("result"), { hidden: verdict === null, "data-state": verdict });
  setText(byId("verdict"), VERDICTS[verdict] ?? "");
}

function drawControls({ view }) {
  const isRunning = view.phase === "running";
  const isSplit = selected.size > 0 && selected.size < view.nodes.length;
  for (const id of ["controls", "finish"]) set(byId(id), { disabled: !isRunning });
  for (const id of ["partition", "one-way"]) set(byId(id), { disabled: !isSplit });
  set(byId("heal"), { disabled: !view.faults.some(isActive) });
  const hint = isRunning ? "Click nodes to select one side of a partition." : "";
  setText(byId("hint"), selected.size === 0 ? hint : `Selected: ${[...selected].join(", ")}`);
  if (isDragging) return;
  byId("latency").value = view.latency_ms;
  setText(byId("latency-value"), `${view.latency_ms} ms`);
}

/** An active fault has the maximum 64-bit value as its end time. */
const isActive = (fault) => fault.ended_us > Number.MAX_SAFE_INTEGER;

function drawFaults({ view }) {
  const lines = view.faults.slice(-LIST_LIMIT).map((fault) => {
    const end = isActive(fault) ? "active" : `healed at ${seconds(fault.ended_us)}`;
    const text = [element("b", fault.kind), ` ${fault.description} (${end})`];
    return set(line(fault.began_us, text), { "data-active": isActive(fault) });
  });
  patch(byId("faults"), lines.length > 0 ? lines.toReversed() : placeholder("None so far."));
}

function drawMessages() {
  const node = focusedNode();
  setText(byId("messages-title"), node ? `Messages for ${node}` : "Messages");
  // Freeze the list while the pointer is over it, so that the user can read it.
  if (byId("messages").matches(":hover")) return;
  const matching = [...messages.values()].filter(
    (message) => !node || [message.from, message.to].includes(node),
  );
  const lines = matching.slice(-LIST_LIMIT).map((message) => {
    const item = line(
      message.sent_us,
      `${message.from} → ${message.to} `,
      element("b", `${message.label} `),
      message.dropped_by && element("span.error", `dropped by ${message.dropped_by} `),
      element("span.soft", message.body),
    );
    return set(item, { title: message.body });
  });
  patch(byId("messages"), lines.length > 0 ? lines.toReversed() : placeholder("None so far."));
}

async function drawLog() {
  const [node, list] = [focusedNode(), byId("log")];
  const log = node ? await fetchJson(`/logs/${encodeURIComponent(node)}`) : [];
  if (node !== focusedNode()) return;
  const isAtEnd = list.scrollHeight - list.scrollTop - list.clientHeight < 8;
  const empty = node ? `${node} has written nothing to stderr.` : "Select a node to see its log.";
  setText(byId("log-title"), node ? `Log for ${node}` : "Log");
  patch(list, log.length > 0 ? log.map(([us, text]) => line(us, text)) : placeholder(empty));
  if (isAtEnd) list.scrollTop = list.scrollHeight;
}

function draw() {
  if (state === null) return;
  drawHeader(state);
  drawControls(state);
  drawFaults(state);
  drawMessages();
  cluster.show(state.view, selected);
}

/** Remembers the messages of a response, and returns the ones to animate. */
function receive(numbered) {
  const fresh = new Map();
  for (const [number, message] of numbered) {
    const identity = JSON.stringify([message.from, message.to, message.sent_us, message.body]);
    const isOnScreen = messages.has(identity) && !fresh.has(identity);
    if (!isOnScreen || !cluster.isBlocked(message.from, message.to)) fresh.set(identity, message);
    messages.set(identity, message);
    lastNumber = number;
  }
  for (const identity of [...messages.keys()].slice(0, -MESSAGES_LIMIT)) messages.delete(identity);
  return [...fresh.values()];
}

async function poll() {
  try {
    const isFirst = state === null;
    state = await fetchJson(`/state/${lastNumber}`);
    const fresh = receive(state.messages);
    cluster.launch(fresh, POLL_MS);
    if (isFirst) showError(null);
    draw();
    await drawLog();
    if (state.verdict === null) setTimeout(poll, POLL_MS);
  } catch {
    [state, lastNumber] = [null, 0];
    for (const id of ["controls", "finish"]) set(byId(id), { disabled: true });
    showError(new Error("The test is not responding. Check its terminal."));
    setTimeout(poll, RETRY_MS);
  }
}

const partition = (isOneWay) => () =>
  send({ command: "partition", nodes: [...selected], is_one_way: isOneWay });
byId("partition").addEventListener("click", partition(false));
byId("one-way").addEventListener("click", partition(true));
byId("heal").addEventListener("click", () => send({ command: "heal" }));
byId("finish").addEventListener("click", () => send({ command: "finish" }));
byId("latency").addEventListener("input", ({ target }) => {
  isDragging = true;
  setText(byId("latency-value"), `${target.value} ms`);
});
byId("latency").addEventListener("change", async ({ target }) => {
  await send({ command: "latency", milliseconds: Number(target.value) });
  // The state has the new value only after its next update.
  setTimeout(() => (isDragging = false), 2 * POLL_MS);
});
window.addEventListener("resize", draw);
poll();
