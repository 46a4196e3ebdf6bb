// Draws a report. The data comes from the process that ran the proof. It contains texts of the
// tested system, so all of it becomes text nodes.

const data = JSON.parse(document.querySelector("#data").textContent);
const calls = data.calls.map((call, place) => {
  const [client, operation, began, ended, outcome, input, answer] = call;
  return { client, operation, began, ended, outcome, input, answer, place };
});
const OUTCOMES = ["answered", "failed", "unknown"];
const GUTTER = 92;
const HEAD = 26;
const NODE = 24;
const CLIENT = 20;
const total = Math.max(1, data.ended_us);

/** The element `tag.class#id`, with attributes and `on…` listeners if there are any, and children. */
function element(selector, ...rest) {
  const [tag, ...marks] = selector.split(/(?=[.#])/);
  const made = document.createElement(tag);
  for (const mark of marks) {
    if (mark[0] === "#") made.id = mark.slice(1);
    else made.classList.add(mark.slice(1));
  }
  const [attributes, ...children] = rest[0]?.constructor === Object ? rest : [{}, ...rest];
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) made.addEventListener(name.slice(2), value);
    else made.setAttribute(name, value);
  }
  made.append(...children.flat().filter((child) => child !== null));
  return made;
}

const ascending = (one, other) => one - other;
const count = (value) => value.toLocaleString("en").replaceAll(",", "\u202f");
const some = (value, word) => `${count(value)} ${word}${value === 1 ? "" : "s"}`;
function span(us) {
  if (us < 1000) return `${Math.round(us)} µs`;
  if (us < 1e6) return `${(us / 1000).toFixed(us < 1e4 ? 1 : 0)} ms`;
  if (us < 12e7) return `${(us / 1e6).toFixed(us < 1e7 ? 1 : 0)} s`;
  return `${Math.round(us / 6e7)} min`;
}
const moment = (us) => `${(us / 1e6).toFixed(3)} s`;

/** JSON for people: `key=a value=7`. */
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

function describe(call) {
  const outcome = call.outcome === 0 ? "→" : `${OUTCOMES[call.outcome]}:`;
  return [
    `client ${call.client}: ${call.operation} ${words(call.input)}`,
    `${outcome} ${words(call.answer)}`,
    `${moment(call.began)}, ${span(call.ended - call.began)}`,
  ].join("\n");
}

// ── The texts ──────────────────────────────────────────────────────────────────────────────────

function seal() {
  const made = element("div.seal", { "aria-hidden": "true" });
  const path = data.holds ? "M5 12.5l4.6 4.6L19 7.4" : "M7 7l10 10M17 7L7 17";
  made.innerHTML = `<svg viewBox="0 0 24 24"><path d="${path}"/></svg>`;
  return made;
}

function hero() {
  const faults = data.faults.length;
  const during = faults === 0 ? "without faults" : `while ${some(faults, "fault")} happened`;
  const made = data.calls.length === 0 ? 0 : data.counts.reduce((sum, value) => sum + value, 0);
  return element(
    "header",
    { class: data.holds ? "hero" : "hero broken" },
    seal(),
    element(
      "div",
      element("h1", `${data.system} ${data.holds ? "keeps" : "breaks"} its word`),
      element("p.soft", `${some(made, "call")} in ${span(total)}, ${during}. ${data.about}`),
    ),
  );
}

function figures() {
  const [answered, failed, unknown] = data.counts;
  const times = calls.filter((call) => call.outcome === 0 && call.operation !== "watch");
  const lengths = times.map((call) => call.ended - call.began).toSorted(ascending);
  const at = (part) =>
    lengths[Math.min(lengths.length - 1, Math.floor(lengths.length * part))] ?? 0;
  const worst = Math.max(0, ...data.outages.map((outage) => outage.longest_us));
  const all = [
    [count(answered), "answered calls"],
    [count(failed), "failed without effect"],
    [count(unknown), "with an unknown outcome"],
    [span(at(0.5)), "for half of the answers"],
    [span(at(0.99)), "for 99 of 100 answers"],
  ];
  if (data.faults.length > 0) all.push([span(worst), "without any answer, at most"]);
  return element(
    "section.figures",
    all.map(([value, text]) =>
      element("div.figure", element("b", value), element("span.soft", text)),
    ),
  );
}

function guarantee(verdict) {
  const state = { true: "holds", false: "violated", null: "unjudged" }[verdict.holds];
  const marks = { holds: "✓", violated: "✗", unjudged: "–" };
  const there = verdict.calls.map((place) => calls[place]);
  const show = () => {
    const from = Math.min(...there.map((call) => call.began));
    const to = Math.max(...there.map((call) => call.ended));
    const margin = Math.max(20_000, (to - from) * 0.3);
    view.show(from - margin, to + margin);
    document.querySelector("#lanes").scrollIntoView({ behavior: "smooth", block: "center" });
  };
  return element(
    "li",
    { class: state },
    element("span.mark", { "aria-label": state }, marks[state]),
    element("span", verdict.title),
    element("span.soft", verdict.holds === null ? "not judged" : count(verdict.checked)),
    verdict.reason === null ? null : element("pre", verdict.reason),
    there.length === 0
      ? null
      : element(
          "pre",
          there.map(describe).join("\n\n"),
          "\n\n",
          element("button", { onclick: show }, "Show it in the time line"),
        ),
  );
}

function outages() {
  if (data.outages.length === 0) return null;
  const worst = Math.max(...data.outages.map((outage) => outage.longest_us), 1);
  const bars = data.outages.flatMap(({ kind, count: times, longest_us: longest }) => {
    const bar = element("i");
    bar.style.width = `${(100 * longest) / worst}%`;
    return [
      element("span", kind, element("span.soft", ` ×${times}`)),
      element("div.bar", bar),
      element("span", span(longest)),
    ];
  });
  return element(
    "section.card",
    element("h2", "Longest time without an answer, by fault"),
    element("div.bars", bars),
  );
}

// ── The time line ──────────────────────────────────────────────────────────────────────────────

const filter = { operations: new Set(), outcomes: new Set() };
const evidence = new Set(data.results.flatMap((verdict) => verdict.calls));
const clients = [...new Set(calls.map((call) => call.client))].toSorted(ascending);
const byClient = new Map(
  clients.map((client) => [client, calls.filter((call) => call.client === client)]),
);
const tip = element("div#tip", { hidden: "" });
const overview = element("canvas#overview", {
  role: "img",
  "aria-label": "Answers over time. Drag to select a part.",
});
const lanes = element("canvas", {
  id: "lanes",
  role: "img",
  tabindex: "0",
  "aria-label": `Time line: faults, ${some(data.nodes.length, "node")} and ${some(clients.length, "client")}. Arrow keys move it, plus and minus zoom.`,
});

const COLOURS =
  "surface sunk line line-strong ink soft faint accent good warn bad fault fault-tint leads".split(
    " ",
  );
let colours = {};
/** Reads the colours of the style, because a canvas knows no variables. */
function readColours() {
  const style = getComputedStyle(tip);
  colours = Object.fromEntries(
    COLOURS.map((name) => {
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

/** Where a time begins, and how wide it is. */
const extent = (x, from, to, least) => [x(from), Math.max(least, x(to) - x(from))];

const isShown = (call) =>
  !filter.operations.has(call.operation) && !filter.outcomes.has(call.outcome);

function drawOverview() {
  const height = 64;
  const [context, width] = prepare(overview, height);
  const x = (us) => GUTTER + ((width - GUTTER) * us) / total;
  context.fillStyle = colours.sunk;
  context.fillRect(GUTTER, 0, width - GUTTER, height);
  context.fillStyle = colours["fault-tint"];
  for (const strike of data.faults) {
    const [left, wide] = extent(x, strike.began_us, strike.ended_us, 1);
    context.fillRect(left, 0, wide, height);
  }
  const buckets = Array.from({ length: Math.max(1, Math.floor((width - GUTTER) / 3)) }, () => 0);
  for (const call of calls) {
    if (call.outcome === 0)
      buckets[Math.min(buckets.length - 1, Math.floor((call.ended / total) * buckets.length))] += 1;
  }
  const most = Math.max(1, ...buckets);
  context.fillStyle = colours.accent;
  buckets.forEach((value, place) => {
    const tall = (value / most) * (height - 8);
    context.fillRect(GUTTER + place * 3, height - tall, 2, tall);
  });
  context.fillStyle = colours.soft;
  context.fillText("answers", 4, height / 2);
  if (view.from > 0 || view.to < total) {
    context.strokeStyle = colours.ink;
    context.lineWidth = 1.5;
    context.strokeRect(x(view.from), 1, Math.max(3, x(view.to) - x(view.from)), height - 2);
  }
}

/** The vertical places of the lanes. */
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
  context.strokeStyle = colours.line;
  context.fillStyle = colours.faint;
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

function drawStrikes(context, height, x, places) {
  for (const strike of data.faults) {
    const [left, wide] = extent(x, strike.began_us, strike.ended_us, 2);
    if (left + wide < GUTTER) continue;
    context.globalAlpha = 0.45;
    context.fillStyle = colours["fault-tint"];
    context.fillRect(left, HEAD, wide, height);
    context.globalAlpha = 1;
    context.fillStyle = colours.fault;
    context.fillRect(left, places.faults + 17, wide, 3);
    if (wide > 16 && wide > context.measureText(strike.kind).width - 14)
      context.fillText(strike.kind, Math.max(left, GUTTER) + 1, places.faults + 8);
  }
}

function drawNodes(context, x, places) {
  data.nodes.forEach((node, row) => {
    const top = places.nodes + row * NODE;
    node.conditions.forEach(([from, condition], place) => {
      const to = node.conditions[place + 1]?.[0] ?? total;
      const [left, wide] = extent(x, from, to, 1);
      if (condition === "down") return;
      const leads = condition === "leads";
      context.fillStyle = leads ? colours.leads : colours["line-strong"];
      context.fillRect(left, top + (leads ? 5 : 10), wide, leads ? 14 : 4);
    });
    context.fillStyle = colours.fault;
    for (const strike of data.faults.filter((one) => one.nodes.includes(node.node))) {
      const [left, wide] = extent(x, strike.began_us, strike.ended_us, 3);
      context.fillRect(left, top + 8, wide, 8);
    }
    context.fillStyle = colours.ink;
    for (const mark of data.marks.filter((one) => one.node === node.node))
      context.fillRect(x(mark.at_us), top + 3, 1.2, 18);
  });
}

function drawCalls(context, x, places) {
  const kinds = [colours.accent, colours.faint, colours.warn];
  clients.forEach((client, row) => {
    const top = places.clients + row * CLIENT;
    let last = -1;
    for (const call of byClient.get(client)) {
      if (call.ended < view.from || call.began > view.to || !isShown(call)) continue;
      const left = x(call.began);
      const wide = Math.max(1.5, x(call.ended) - left - 0.5);
      // Thousands of calls may share a pixel.
      if (call.outcome === 0 && !evidence.has(call.place) && left + wide <= last) continue;
      last = left + wide;
      context.fillStyle = kinds[call.outcome];
      // From afar, the exceptions stand out.
      context.globalAlpha = call.outcome === 0 && wide < 3 ? 0.45 : 1;
      context.fillRect(left, top + 4, wide, CLIENT - 8);
      context.globalAlpha = 1;
      const start = Math.max(left, GUTTER);
      const room = Math.min(left + wide, x(view.to)) - start - 7;
      if (room > 16) {
        const texts = [`${call.operation} ${words(call.input)}`, call.operation];
        const text = texts.find((one) => context.measureText(one).width < room) ?? "";
        context.fillStyle = colours.surface;
        context.fillText(text, start + 4, top + CLIENT / 2);
      }
    }
    for (const call of byClient.get(client).filter((one) => evidence.has(one.place))) {
      context.strokeStyle = colours.bad;
      context.lineWidth = 2.5;
      const left = x(call.began);
      context.strokeRect(left - 2, top + 2, Math.max(5, x(call.ended) - left + 4), CLIENT - 4);
    }
  });
}

function drawLabels(context, height, places) {
  context.clearRect(0, 0, GUTTER - 1, height);
  context.fillStyle = colours.soft;
  if (data.faults.length > 0) context.fillText("faults", 4, places.faults + 9);
  data.nodes.forEach((node, row) => {
    const name = node.node.length > 13 ? `${node.node.slice(0, 12)}…` : node.node;
    context.fillText(name, 4, places.nodes + row * NODE + NODE / 2);
  });
  clients.forEach((client, row) => {
    context.fillText(`client ${client}`, 4, places.clients + row * CLIENT + CLIENT / 2);
  });
}

function drawLanes() {
  const places = layout();
  const [context, width] = prepare(lanes, places.height);
  const x = (us) => GUTTER + ((width - GUTTER) * (us - view.from)) / (view.to - view.from);
  drawStrikes(context, places.height, x, places);
  drawAxis(context, width, places.height, x);
  drawNodes(context, x, places);
  drawCalls(context, x, places);
  drawLabels(context, places.height, places);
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

/** What the pointer is on, as text. */
function textAt(event) {
  const box = lanes.getBoundingClientRect();
  const at = timeAt(lanes, event, view.from, view.to);
  const [y, places] = [event.clientY - box.top, layout()];
  const near = ((view.to - view.from) / (box.width - GUTTER)) * 4;
  const faults = data.faults.filter(
    (one) => one.began_us - near <= at && at <= one.ended_us + near,
  );
  const about = (strike) =>
    `${strike.kind}: ${strike.nodes.join(", ")}\n${moment(strike.began_us)}, ${span(strike.ended_us - strike.began_us)}`;
  if (event.clientX - box.left < GUTTER) return "";
  if (y >= places.clients) {
    const client = clients[Math.floor((y - places.clients) / CLIENT)];
    const there = (byClient.get(client) ?? []).filter(
      (call) => isShown(call) && call.began - near <= at && at <= call.ended + near,
    );
    return there.slice(0, 3).map(describe).join("\n\n");
  }
  if (y < places.nodes) return faults.map(about).join("\n\n");
  const node = data.nodes[Math.floor((y - places.nodes) / NODE)];
  if (!node) return "";
  const marks = data.marks.filter(
    (mark) => mark.node === node.node && Math.abs(mark.at_us - at) <= near,
  );
  const condition = node.conditions.findLast(([from]) => from <= at)?.[1];
  return [
    `${node.node} is ${{ down: "down", up: "up", leads: "in the lead" }[condition]}`,
    ...marks.slice(0, 5).map((mark) => `${moment(mark.at_us)}: ${mark.text}`),
    ...faults.filter((strike) => strike.nodes.includes(node.node)).map(about),
  ].join("\n");
}

function showTip(event) {
  const text = textAt(event);
  tip.hidden = text === "";
  tip.textContent = text;
  const left = Math.min(event.clientX + 14, window.innerWidth - tip.offsetWidth - 8);
  const below = event.clientY + 18;
  const top =
    below + tip.offsetHeight > window.innerHeight ? event.clientY - tip.offsetHeight - 12 : below;
  Object.assign(tip.style, { left: `${left}px`, top: `${top}px` });
}

function listen() {
  let held = null;
  overview.addEventListener("pointerdown", (event) => {
    overview.setPointerCapture(event.pointerId);
    held = timeAt(overview, event, 0, total);
  });
  overview.addEventListener("pointermove", (event) => {
    if (held === null) return;
    const at = timeAt(overview, event, 0, total);
    if (Math.abs(at - held) > total / 200) view.show(Math.min(at, held), Math.max(at, held));
  });
  overview.addEventListener("dblclick", () => view.show(0, total));
  lanes.addEventListener("pointerdown", (event) => {
    lanes.setPointerCapture(event.pointerId);
    lanes.classList.add("moving");
    held = event.clientX;
  });
  lanes.addEventListener("pointermove", (event) => {
    if (held === null) return showTip(event);
    tip.hidden = true;
    view.move(((held - event.clientX) / (lanes.clientWidth - GUTTER)) * (view.to - view.from));
    held = event.clientX;
  });
  for (const canvas of [overview, lanes])
    for (const end of ["pointerup", "pointercancel"])
      canvas.addEventListener(end, () => {
        held = null;
        lanes.classList.remove("moving");
      });
  lanes.addEventListener("pointerleave", () => (tip.hidden = true));
  lanes.addEventListener("dblclick", (event) =>
    view.zoom(0.4, timeAt(lanes, event, view.from, view.to)),
  );
  lanes.addEventListener(
    "wheel",
    (event) => {
      // Without a key, the wheel scrolls the page.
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
  const recolour = () => {
    readColours();
    draw();
  };
  window.matchMedia("(prefers-color-scheme: dark)").addEventListener("change", recolour);
  new ResizeObserver(draw).observe(lanes);
}

/** A button that hides one kind of call. */
function toggle(text, hidden, value) {
  const made = element("button", { "aria-pressed": "true" }, text);
  made.addEventListener("click", () => {
    if (!hidden.delete(value)) hidden.add(value);
    made.setAttribute("aria-pressed", String(!hidden.has(value)));
    draw();
  });
  return made;
}

function timeline() {
  const operations = [...new Set(calls.map((call) => call.operation))].toSorted();
  const outcomes = [0, 1, 2].filter((outcome) => data.counts[outcome] > 0);
  const button = (text, title, action) => element("button", { onclick: action, title }, text);
  const legend = [
    ["answered", "accent"],
    ["failed", "faint"],
    ["unknown outcome", "warn"],
    ["leader", "leads"],
    ["fault", "fault"],
  ];
  const isLed = data.nodes.some((node) =>
    node.conditions.some(([, condition]) => condition === "leads"),
  );
  return element(
    "section.card",
    element("h2", "What happened"),
    element(
      "div.tools",
      element(
        "div",
        operations.map((name) => toggle(name, filter.operations, name)),
        outcomes.length > 1
          ? outcomes.map((outcome) => toggle(OUTCOMES[outcome], filter.outcomes, outcome))
          : null,
      ),
      element(
        "div",
        button("−", "Zoom out", () => view.zoom(2)),
        button("+", "Zoom in (or Ctrl and the wheel)", () => view.zoom(0.5)),
        button("all", "Show the whole run", () => view.show(0, total)),
      ),
    ),
    overview,
    lanes,
    element(
      "div.legend",
      legend
        .filter(([name]) => name !== "leader" || isLed)
        .map(([name, colour]) => {
          const made = element("span", name);
          made.style.setProperty("--colour", `var(--${colour})`);
          return made;
        }),
      data.step > 1 ? element("em", `One of ${data.step} answered calls is drawn.`) : null,
    ),
  );
}

const verdicts = element(
  "section.card",
  element("h2", "What it promises"),
  element("ul.guarantees", data.results.map(guarantee)),
);
const times = outages();
document
  .querySelector("#main")
  .replaceChildren(
    hero(),
    figures(),
    times === null ? verdicts : element("div.columns", verdicts, times),
    timeline(),
    element(
      "footer",
      element("span", "Repeat it: ", element("code", data.command)),
      element(
        "span",
        `${new Date(data.began_ms).toISOString().slice(0, 16).replace("T", " ")} UTC · Ensemble`,
      ),
    ),
  );
document.body.append(tip);
readColours();
listen();
draw();
