// Draws a fault test's report from the data that the test embedded in the page. The data includes
// text from the system under test, so it is only ever inserted as text nodes.

import { count, duration, placeTip, plural, timestamp, tip } from "./texts.js";
import { element, patch, svg } from "/page/dom.js";

const data = JSON.parse(document.querySelector("#data").textContent);
const operations = data.operations.map((operation, index) => {
  const [client, name, began, ended, outcome, input, response] = operation;
  return { client, name, began, ended, outcome, input, response, index };
});
const OUTCOMES = ["succeeded", "failed", "unknown"];
// Sizes in px: the label column, the time axis, and the lane of a node and of a client.
const GUTTER = 92;
const HEAD = 26;
const NODE = 24;
const CLIENT = 20;
const total = Math.max(1, data.ended_us);

const ascending = (one, other) => one - other;

/** Formats JSON as `key=a value=7`. */
function words(value) {
  if (value === null) return "nothing";
  if (typeof value !== "object" || Array.isArray(value))
    return typeof value === "string" ? value : JSON.stringify(value);
  const fields = Object.entries(value).filter(([, field]) => field !== null);
  if (fields.length === 0) return Object.keys(value).length === 0 ? "" : "nothing";
  return fields
    .map(([name, field]) => `${name}=${typeof field === "object" ? `(${words(field)})` : field}`)
    .join(" ");
}

function describe(operation) {
  const outcome = operation.outcome === 0 ? "→" : `${OUTCOMES[operation.outcome]}:`;
  return [
    `client ${operation.client}: ${operation.name} ${words(operation.input ?? {})}`,
    `${outcome} ${words(operation.response)}`,
    `${timestamp(operation.began)}, ${duration(operation.ended - operation.began)}`,
  ].join("\n");
}

// ── The texts ──────────────────────────────────────────────────────────────────────────────────

function resultIcon() {
  const paths = {
    passed: "M5 12.5l4.6 4.6L19 7.4",
    failed: "M7 7l10 10M17 7L7 17",
    inconclusive: "M8.5 9a3.5 3.5 0 1 1 5 3.2c-1 .5-1.5 1.1-1.5 2.1M12 18.4v.1",
  };
  const icon = svg("svg", { viewBox: "0 0 24 24" }, svg("path", { d: paths[data.verdict] }));
  return element("div.result-icon", { "aria-hidden": "true" }, icon);
}

/** A run with an injected bug has only its counterexample, and no history. */
const hasHistory = data.operations.length > 0 || data.counterexample.length === 0;

function header() {
  const faults = data.faults.length;
  const none = data.is_external ? "without injected faults" : "without faults";
  const during = faults === 0 ? none : `with ${plural(faults, "fault")}`;
  const verdict = data.verdict === "inconclusive" ? "is inconclusive" : data.verdict;
  const all = data.counts.reduce((sum, value) => sum + value, 0);
  const summary = `${plural(all, "operation")} in ${duration(total)}, ${during}.`;
  return element(
    "header",
    { class: `hero ${data.verdict}` },
    resultIcon(),
    element(
      "div",
      element("h1", `${data.system} ${verdict}`),
      element("p.soft", hasHistory ? `${summary} ${data.about}` : data.about),
      data.caveats.map((caveat) => element("p.soft", caveat)),
      data.seen.map((seen) => element("p.reason", `Seen: ${seen}`)),
      data.inconclusive_reasons.map((reason) => element("p.reason", `Inconclusive: ${reason}`)),
      data.run_page && element("a#run-page", { href: data.run_page }, "Step through the run"),
    ),
  );
}

function figures() {
  const [succeeded, failed, unknown] = data.counts;
  const timed = operations.filter(
    (operation) => operation.outcome === 0 && operation.name !== "watch",
  );
  const latencies = timed.map((operation) => operation.ended - operation.began).toSorted(ascending);
  const percentile = (part) =>
    latencies[Math.min(latencies.length - 1, Math.floor(latencies.length * part))] ?? 0;
  const worst = Math.max(0, ...data.outages.map((outage) => outage.longest_us));
  const all = [
    [count(succeeded), "operations succeeded"],
    [count(failed), "failed without effect"],
    [count(unknown), "with an unknown outcome"],
    [duration(percentile(0.5)), "latency p50"],
    [duration(percentile(0.99)), "latency p99"],
  ];
  if (data.faults.length > 0) all.push([duration(worst), "longest outage"]);
  return element(
    "section.figures",
    all.map(([value, text]) =>
      element("div.figure", element("b", value), element("span.soft", text)),
    ),
  );
}

function guarantee(result) {
  const state = result.verdict;
  const marks = { passed: "✓", failed: "✗", inconclusive: "–" };
  const matching = result.operations.map((index) => operations[index]);
  const show = () => {
    const from = Math.min(...matching.map((operation) => operation.began));
    const to = Math.max(...matching.map((operation) => operation.ended));
    const margin = Math.max(20_000, (to - from) * 0.3);
    view.show(from - margin, to + margin);
    document.querySelector("#lanes").scrollIntoView({ behavior: "smooth", block: "center" });
  };
  return element(
    "li",
    { class: state },
    element("span.mark", { "aria-label": state }, marks[state]),
    element("span", result.title),
    element("span.soft", state === "inconclusive" ? state : count(result.checked)),
    result.limit === "" ? null : element("span.soft.limit", `Limit: ${result.limit}`),
    result.reason === null ? null : element("pre", result.reason),
    result.repair === null ? null : element("span.limit", `Fix: ${result.repair}`),
    matching.length === 0
      ? null
      : element(
          "pre",
          matching.map(describe).join("\n\n"),
          "\n\n",
          element("button", { onclick: show }, "Show it in the timeline"),
        ),
  );
}

/** The steps of a simulation that led to the violation. */
function counterexample() {
  const lines = data.counterexample.map(([at, text]) => `${timestamp(at)}  ${text}`);
  return element("section.card", element("h2", "Counterexample"), element("pre", lines.join("\n")));
}

function measurements() {
  if (data.figures.length === 0) return null;
  const rows = data.figures.map(({ name, value, unit }) => {
    // JSON has null for a value that is not finite.
    const text = value === null ? "–" : `${count(Number(value.toFixed(2)))} ${unit}`;
    return element("tr", element("th", { scope: "row" }, name), element("td", text));
  });
  return element("section.card", element("h2", "Measurements"), element("table", rows));
}

function logs() {
  if (data.logs.length === 0) return null;
  // A report that a server shows at another address has no logs beside it.
  const hasFiles = location.protocol === "file:" || location.pathname.endsWith(".html");
  const item = (file) => element("li", hasFiles ? element("a", { href: file }, file) : file);
  return element("section.card", element("h2", "Logs"), element("ul.legend", data.logs.map(item)));
}

function outages() {
  if (data.outages.length === 0) return null;
  const worst = Math.max(...data.outages.map((outage) => outage.longest_us), 1);
  const bars = data.outages.flatMap(({ kind, count: times, longest_us: longest }) => [
    element("span", kind, element("span.soft", ` ×${times}`)),
    element("div.bar", element("i", { style: { width: `${(100 * longest) / worst}%` } })),
    element("span", duration(longest)),
  ]);
  return element(
    "section.card",
    element("h2", "Longest outage, by fault"),
    element("div.bars", bars),
  );
}

// ── The timeline ──────────────────────────────────────────────────────────────────────────────

const filter = { names: new Set(), outcomes: new Set() };
const evidence = new Set(data.results.flatMap((result) => result.operations));
const byClient = Map.groupBy(operations, (operation) => operation.client);
const clients = [...byClient.keys()].toSorted(ascending);
const overview = element("canvas#overview", {
  role: "img",
  "aria-label": "Throughput over time. Drag to select a time range.",
});
const lanes = element("canvas#lanes", {
  role: "img",
  tabindex: "0",
  "aria-label":
    `Timeline of faults, ${plural(data.nodes.length, "node")} and ` +
    `${plural(clients.length, "client")}. Use the arrow keys to pan, and plus or minus to zoom.`,
});

const COLORS =
  "surface sunk line line-strong ink soft faint accent good warn bad fault fault-tint leader".split(
    " ",
  );
let colors = {};
/** Reads the colors of the style, because a canvas cannot use CSS variables. */
function readColors() {
  const style = getComputedStyle(tip);
  colors = Object.fromEntries(
    COLORS.map((name) => {
      tip.style.color = `var(--${name})`;
      return [name, style.color];
    }),
  );
  tip.style.color = "";
}

/** The part of the run that is shown. */
const view = {
  from: 0,
  to: total,
  show(from, to) {
    const length = Math.min(total, Math.max(2_000, to - from));
    this.from = Math.min(Math.max(0, from), total - length);
    this.to = this.from + length;
    draw();
  },
  zoom(factor, around = (this.from + this.to) / 2) {
    this.show(around - (around - this.from) * factor, around + (this.to - around) * factor);
  },
  move(by) {
    this.show(this.from + by, this.to + by);
  },
};

/** Prepares a canvas for the pixels of this screen. */
function prepare(canvas, height) {
  const scale = window.devicePixelRatio || 1;
  const width = canvas.clientWidth;
  canvas.style.height = `${height}px`;
  canvas.width = Math.round(width * scale);
  canvas.height = Math.round(height * scale);
  const context = canvas.getContext("2d");
  context.scale(scale, scale);
  context.clearRect(0, 0, width, height);
  context.font = '12px system-ui, "Noto Sans", "Liberation Sans", sans-serif';
  context.textBaseline = "middle";
  return [context, width];
}

/** The left edge and the width of a time range, in px. */
const extent = (x, from, to, min) => [x(from), Math.max(min, x(to) - x(from))];

const isShown = (operation) =>
  !filter.names.has(operation.name) && !filter.outcomes.has(operation.outcome);

function drawOverview() {
  const height = 64;
  const [context, width] = prepare(overview, height);
  const x = (us) => GUTTER + ((width - GUTTER) * us) / total;
  context.fillStyle = colors.sunk;
  context.fillRect(GUTTER, 0, width - GUTTER, height);
  context.fillStyle = colors["fault-tint"];
  for (const fault of data.faults) {
    const [left, length] = extent(x, fault.began_us, fault.ended_us, 1);
    context.fillRect(left, 0, length, height);
  }
  const buckets = Array.from({ length: Math.max(1, Math.floor((width - GUTTER) / 3)) }, () => 0);
  for (const operation of operations) {
    if (operation.outcome === 0)
      buckets[
        Math.min(buckets.length - 1, Math.floor((operation.ended / total) * buckets.length))
      ] += 1;
  }
  const max = Math.max(1, ...buckets);
  context.fillStyle = colors.accent;
  buckets.forEach((value, index) => {
    const barHeight = (value / max) * (height - 8);
    context.fillRect(GUTTER + index * 3, height - barHeight, 2, barHeight);
  });
  context.fillStyle = colors.soft;
  context.fillText("throughput", 4, height / 2);
  if (view.from > 0 || view.to < total) {
    context.strokeStyle = colors.ink;
    context.lineWidth = 1.5;
    context.strokeRect(x(view.from), 1, Math.max(3, x(view.to) - x(view.from)), height - 2);
  }
}

/** The vertical offsets of the lanes. */
function layout() {
  const nodes = HEAD + (data.faults.length > 0 ? 24 : 0);
  const rows = nodes + data.nodes.length * NODE + 12;
  return { faults: HEAD, nodes, clients: rows, height: rows + clients.length * CLIENT + 6 };
}

function drawAxis(context, width, height, x) {
  const wanted = (view.to - view.from) / Math.max(2, (width - GUTTER) / 110);
  const steps = [3, 4, 5, 6, 7, 8, 9].flatMap((power) =>
    [1, 2, 5].map((digit) => digit * 10 ** power),
  );
  const step = steps.find((length) => length >= wanted) ?? 1e9;
  context.strokeStyle = colors.line;
  context.fillStyle = colors.faint;
  context.lineWidth = 1;
  for (let at = Math.ceil(view.from / step) * step; at <= view.to; at += step) {
    context.beginPath();
    context.moveTo(Math.round(x(at)) + 0.5, HEAD - 6);
    context.lineTo(Math.round(x(at)) + 0.5, height);
    context.stroke();
    const digits = Math.max(0, 6 - Math.floor(Math.log10(step)));
    context.fillText(`${(at / 1e6).toFixed(digits)} s`, x(at) + 3, 9);
  }
}

function drawFaults(context, height, x, offsets) {
  let labelEnd = 0;
  for (const fault of data.faults) {
    const [left, length] = extent(x, fault.began_us, fault.ended_us, 2);
    if (left + length < GUTTER) continue;
    context.globalAlpha = 0.45;
    context.fillStyle = colors["fault-tint"];
    context.fillRect(left, HEAD, length, height);
    context.globalAlpha = 1;
    context.fillStyle = colors.fault;
    context.fillRect(left, offsets.faults + 17, length, 3);
    const [start, width] = [Math.max(left, GUTTER) + 1, context.measureText(fault.kind).width];
    // Faults may overlap, but their labels must not.
    if (length > 16 && length > width - 14 && labelEnd < start) {
      context.fillText(fault.kind, start, offsets.faults + 8);
      labelEnd = start + width + 2;
    }
  }
}

function drawNodes(context, x, offsets) {
  data.nodes.forEach((node, row) => {
    const top = offsets.nodes + row * NODE;
    node.statuses.forEach(([from, status], index) => {
      const to = node.statuses[index + 1]?.[0] ?? total;
      const [left, length] = extent(x, from, to, 1);
      if (status === "down") return;
      const isLeader = status === "leader";
      context.fillStyle = isLeader ? colors.leader : colors["line-strong"];
      context.fillRect(left, top + (isLeader ? 5 : 10), length, isLeader ? 14 : 4);
    });
    context.fillStyle = colors.fault;
    for (const fault of data.faults.filter((one) => one.nodes.includes(node.node))) {
      const [left, length] = extent(x, fault.began_us, fault.ended_us, 3);
      context.fillRect(left, top + 8, length, 8);
    }
    context.fillStyle = colors.ink;
    for (const event of data.events.filter((one) => one.node === node.node))
      context.fillRect(x(event.at_us), top + 3, 1.2, 18);
  });
}

function drawOperations(context, x, offsets) {
  const outcomeColors = [colors.accent, colors.faint, colors.warn];
  clients.forEach((client, row) => {
    const top = offsets.clients + row * CLIENT;
    let last = -1;
    for (const operation of byClient.get(client)) {
      if (operation.ended < view.from || operation.began > view.to || !isShown(operation)) continue;
      const left = x(operation.began);
      const length = Math.max(1.5, x(operation.ended) - left - 0.5);
      // Thousands of operations may share a pixel.
      if (operation.outcome === 0 && !evidence.has(operation.index) && left + length <= last)
        continue;
      last = left + length;
      context.fillStyle = outcomeColors[operation.outcome];
      // Successes are faint when zoomed out, so that failures stand out.
      context.globalAlpha = operation.outcome === 0 && length < 3 ? 0.45 : 1;
      context.fillRect(left, top + 4, length, CLIENT - 8);
      context.globalAlpha = 1;
      const start = Math.max(left, GUTTER);
      const space = Math.min(left + length, x(view.to)) - start - 7;
      if (space > 16) {
        const texts = [`${operation.name} ${words(operation.input)}`, operation.name];
        const text = texts.find((one) => context.measureText(one).width < space) ?? "";
        context.fillStyle = colors.surface;
        context.fillText(text, start + 4, top + CLIENT / 2);
      }
    }
    for (const operation of byClient.get(client).filter((one) => evidence.has(one.index))) {
      context.strokeStyle = colors.bad;
      context.lineWidth = 2.5;
      const left = x(operation.began);
      context.strokeRect(left - 2, top + 2, Math.max(5, x(operation.ended) - left + 4), CLIENT - 4);
    }
  });
}

function drawLabels(context, height, offsets) {
  context.clearRect(0, 0, GUTTER - 1, height);
  context.fillStyle = colors.soft;
  if (data.faults.length > 0) context.fillText("faults", 4, offsets.faults + 9);
  data.nodes.forEach((node, row) => {
    const name = node.node.length > 13 ? `${node.node.slice(0, 12)}…` : node.node;
    context.fillText(name, 4, offsets.nodes + row * NODE + NODE / 2);
  });
  clients.forEach((client, row) => {
    context.fillText(`client ${client}`, 4, offsets.clients + row * CLIENT + CLIENT / 2);
  });
}

function drawLanes() {
  const offsets = layout();
  const [context, width] = prepare(lanes, offsets.height);
  const x = (us) => GUTTER + ((width - GUTTER) * (us - view.from)) / (view.to - view.from);
  drawFaults(context, offsets.height, x, offsets);
  drawAxis(context, width, offsets.height, x);
  drawNodes(context, x, offsets);
  drawOperations(context, x, offsets);
  drawLabels(context, offsets.height, offsets);
}

let isDrawing = false;
function draw() {
  if (isDrawing) return;
  isDrawing = true;
  requestAnimationFrame(() => {
    isDrawing = false;
    drawOverview();
    drawLanes();
  });
}

/** The time at a pointer, in microseconds. */
function timeAt(canvas, event, from, to) {
  const box = canvas.getBoundingClientRect();
  const part = (event.clientX - box.left - GUTTER) / (box.width - GUTTER);
  return from + Math.min(1, Math.max(0, part)) * (to - from);
}

/** Describes the item under the pointer. */
function textAt(event) {
  const box = lanes.getBoundingClientRect();
  const at = timeAt(lanes, event, view.from, view.to);
  const [y, offsets] = [event.clientY - box.top, layout()];
  const tolerance = ((view.to - view.from) / (box.width - GUTTER)) * 4;
  const faults = data.faults.filter(
    (one) => one.began_us - tolerance <= at && at <= one.ended_us + tolerance,
  );
  const describeFault = (fault) =>
    `${fault.kind}: ${fault.description}\n` +
    `${timestamp(fault.began_us)}, ${duration(fault.ended_us - fault.began_us)}`;
  if (event.clientX - box.left < GUTTER) return "";
  if (y >= offsets.clients) {
    const client = clients[Math.floor((y - offsets.clients) / CLIENT)];
    const matching = (byClient.get(client) ?? []).filter(
      (operation) =>
        isShown(operation) &&
        operation.began - tolerance <= at &&
        at <= operation.ended + tolerance,
    );
    return matching.slice(0, 3).map(describe).join("\n\n");
  }
  if (y < offsets.nodes) return faults.map(describeFault).join("\n\n");
  const node = data.nodes[Math.floor((y - offsets.nodes) / NODE)];
  if (!node) return "";
  const events = data.events.filter(
    (one) => one.node === node.node && Math.abs(one.at_us - at) <= tolerance,
  );
  const status = node.statuses.findLast(([from]) => from <= at)?.[1];
  return [
    `${node.node} is ${{ down: "down", up: "up", leader: "the leader" }[status]}`,
    ...events.slice(0, 5).map((one) => `${timestamp(one.at_us)}: ${one.text}`),
    ...faults.filter((fault) => fault.nodes.includes(node.node)).map(describeFault),
  ].join("\n");
}

function listen() {
  let dragStart = null;
  overview.addEventListener("pointerdown", (event) => {
    overview.setPointerCapture(event.pointerId);
    dragStart = timeAt(overview, event, 0, total);
  });
  overview.addEventListener("pointermove", (event) => {
    if (dragStart === null) return;
    const at = timeAt(overview, event, 0, total);
    if (Math.abs(at - dragStart) > total / 200)
      view.show(Math.min(at, dragStart), Math.max(at, dragStart));
  });
  overview.addEventListener("dblclick", () => view.show(0, total));
  lanes.addEventListener("pointerdown", (event) => {
    lanes.setPointerCapture(event.pointerId);
    lanes.classList.add("moving");
    dragStart = event.clientX;
  });
  lanes.addEventListener("pointermove", (event) => {
    if (dragStart === null) return placeTip(textAt(event), event.clientX, event.clientY);
    tip.hidden = true;
    view.move(((dragStart - event.clientX) / (lanes.clientWidth - GUTTER)) * (view.to - view.from));
    dragStart = event.clientX;
  });
  for (const canvas of [overview, lanes])
    for (const end of ["pointerup", "pointercancel"])
      canvas.addEventListener(end, () => {
        dragStart = null;
        lanes.classList.remove("moving");
      });
  lanes.addEventListener("pointerleave", () => (tip.hidden = true));
  lanes.addEventListener("dblclick", (event) =>
    view.zoom(0.4, timeAt(lanes, event, view.from, view.to)),
  );
  lanes.addEventListener(
    "wheel",
    (event) => {
      // Without a modifier key, the wheel scrolls the page.
      if (event.ctrlKey || event.metaKey)
        view.zoom(1.0025 ** event.deltaY, timeAt(lanes, event, view.from, view.to));
      else if (Math.abs(event.deltaX) > Math.abs(event.deltaY))
        view.move((event.deltaX / lanes.clientWidth) * (view.to - view.from));
      else return;
      event.preventDefault();
    },
    { passive: false },
  );
  lanes.addEventListener("keydown", (event) => {
    const step = (view.to - view.from) / 8;
    const actions = {
      ArrowLeft: () => view.move(-step),
      ArrowRight: () => view.move(step),
      "+": () => view.zoom(0.6),
      "-": () => view.zoom(1.6),
      0: () => view.show(0, total),
    };
    if (actions[event.key]) {
      actions[event.key]();
      event.preventDefault();
    }
  });
  const recolor = () => {
    readColors();
    draw();
  };
  window.matchMedia("(prefers-color-scheme: dark)").addEventListener("change", recolor);
  new ResizeObserver(draw).observe(lanes);
}

/** A button that hides one kind of operation. */
function toggle(text, hidden, value) {
  const button = element("button", { "aria-pressed": "true" }, text);
  button.addEventListener("click", () => {
    if (!hidden.delete(value)) hidden.add(value);
    button.setAttribute("aria-pressed", String(!hidden.has(value)));
    draw();
  });
  return button;
}

function timeline() {
  const names = [...new Set(operations.map((operation) => operation.name))].toSorted();
  const outcomes = [0, 1, 2].filter((outcome) => data.counts[outcome] > 0);
  const button = (text, title, action) => element("button", { onclick: action, title }, text);
  const legend = [
    ["succeeded", "accent"],
    ["failed", "faint"],
    ["unknown outcome", "warn"],
    ["leader", "leader"],
    ["fault", "fault"],
  ];
  const hasLeader = data.nodes.some((node) =>
    node.statuses.some(([, status]) => status === "leader"),
  );
  return element(
    "section.card",
    element("h2", "History"),
    element(
      "div.tools",
      element(
        "div",
        names.map((name) => toggle(name, filter.names, name)),
        outcomes.length > 1
          ? outcomes.map((outcome) => toggle(OUTCOMES[outcome], filter.outcomes, outcome))
          : null,
      ),
      element(
        "div",
        button("−", "Zoom out", () => view.zoom(2)),
        button("+", "Zoom in (or Ctrl+scroll)", () => view.zoom(0.5)),
        button("all", "Show the whole run", () => view.show(0, total)),
      ),
    ),
    overview,
    lanes,
    element(
      "div.legend",
      legend
        .filter(([name]) => name !== "leader" || hasLeader)
        .map(([name, color]) => element("span", { style: { "--color": `var(--${color})` } }, name)),
      data.step > 1
        ? element("em", `Showing one in every ${data.step} successful operations.`)
        : null,
    ),
  );
}

const results = element(
  "section.card",
  element("h2", "Guarantees"),
  element("ul.guarantees", data.results.map(guarantee)),
);
const again = data.is_repeatable
  ? "To reproduce: "
  : "Even with the same seed, another run will differ from this one. To test again: ";
const sideCards = [outages(), measurements()].filter(Boolean);
patch(
  document.querySelector("#main"),
  header(),
  hasHistory && figures(),
  sideCards.length === 0
    ? results
    : element("div.columns", results, element("div.stack", sideCards)),
  data.counterexample.length > 0 && counterexample(),
  hasHistory && timeline(),
  logs(),
  element(
    "footer",
    element("span", again, element("code", data.command)),
    element(
      "span",
      `${new Date(data.began_ms).toISOString().slice(0, 16).replace("T", " ")} UTC · Ensemble`,
    ),
  ),
);
document.body.append(tip);
if (hasHistory) {
  readColors();
  listen();
  draw();
}
