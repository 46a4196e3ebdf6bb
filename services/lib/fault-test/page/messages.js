// Draws the messages around a violation as a space-time diagram (Lamport, 1978): a lane for each
// participant, and an arrow for each message. Time runs downwards in the order of the events and
// not to scale, because many messages may share one millisecond.

import { duration, placeTip, plural, timestamp, tip } from "./texts.js";
import { element, svg } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { SpaceTime } from "/page/space-time.js";

/** Sizes in px: the time column, the narrowest and widest lane, and a row with and without text. */
const DIAGRAM = { times: 84, minLane: 36, maxLane: 220, textRow: 19, row: 7 };

/** The clients, then the nodes, then the services. */
function participants(data) {
  const names = new Set(data.messages.flatMap(({ from, to }) => [from, to]));
  const rank = (name) => (/^c\d+$/.test(name) ? 0 : /^n\d+$/.test(name) ? 1 : 2);
  return [...names].toSorted(
    (one, other) => rank(one) - rank(other) || one.localeCompare(other, "en", { numeric: true }),
  );
}

/** Gives the beginning and the end of each message and fault a row, in the order of time. */
function arrangeRows(data) {
  const first = Math.min(...data.messages.map((message) => message.sent_us));
  const last = Math.max(...data.messages.map((message) => message.ended_us));
  const arrows = data.messages.map((message) => ({ message }));
  const bands = data.faults
    .filter((fault) => fault.began_us <= last && first <= fault.ended_us)
    .map((fault) => ({ fault }));
  const rows = [
    ...bands.flatMap((item) => [
      { item, edge: "top", at: item.fault.began_us, hasText: true },
      { item, edge: "bottom", at: item.fault.ended_us, hasText: false },
    ]),
    ...arrows.flatMap((item) => {
      const { sent_us: sent, ended_us: ended, dropped_by: cause } = item.message;
      return [
        { item, edge: "top", at: sent, hasText: true },
        { item, edge: "bottom", at: Math.max(sent, ended), hasText: cause !== null },
      ];
    }),
  ].toSorted((one, other) => one.at - other.at);
  let y = 4;
  for (const row of rows) {
    y += row.hasText ? DIAGRAM.textRow : DIAGRAM.row;
    row.item[row.edge] = row.y = y;
  }
  return { arrows, bands, rows, height: y + 16 };
}

function describeMessage(message) {
  const end = message.dropped_by === null ? "delivered" : `dropped by ${message.dropped_by}`;
  const delay = duration(Math.max(0, message.ended_us - message.sent_us));
  return [
    `${message.from} → ${message.to}: ${message.label}`,
    message.body,
    `sent at ${timestamp(message.sent_us)}, ${end} after ${delay}`,
  ].join("\n");
}

function arrowOf({ message, top, bottom }) {
  const isDropped = message.dropped_by !== null;
  return {
    from: message.from,
    to: message.to,
    sent: top,
    ended: bottom,
    fate: isDropped ? "lost" : null,
    color: message.is_evidence ? "bad" : isDropped ? "warn" : "accent",
    weight: message.is_evidence ? "strong" : null,
    isDashed: isDropped,
    text: truncate(message.label, 24),
    endText: truncate(message.dropped_by, 40),
    description: describeMessage(message),
  };
}

function periodOf({ fault, top, bottom }) {
  return {
    from: top - 14,
    to: bottom,
    color: "fault",
    text: `${fault.kind}: ${fault.description}`,
  };
}

/** The time of each row with a text, unless it repeats the time above. */
function timeColumn(rows, height) {
  const labels = rows
    .filter((row) => row.hasText)
    .map((row) => ({ y: row.y, text: timestamp(row.at) }))
    .filter(({ text }, index, all) => text !== all[index - 1]?.text)
    .map(({ y, text }) => svg("text", { x: DIAGRAM.times - 10, y: y + 2 }, text));
  return svg("svg", { class: "times", width: DIAGRAM.times, height }, labels);
}

/** Shows the body of a message on hover and focus. The up and down keys move the focus. */
function listenToMessages(frame, arrows) {
  const show = (arrow, left, top) => placeTip(arrow?.getAttribute("aria-label") ?? "", left, top);
  frame.addEventListener("pointermove", (event) =>
    show(event.target.closest(".message"), event.clientX, event.clientY),
  );
  for (const name of ["pointerleave", "focusout"])
    frame.addEventListener(name, () => (tip.hidden = true));
  frame.addEventListener("focusin", ({ target }) => {
    if (!arrows.includes(target)) return;
    for (const arrow of arrows) arrow.setAttribute("tabindex", arrow === target ? 0 : -1);
    // The browser scrolls to the element after this event.
    requestAnimationFrame(() => {
      const box = (target.querySelector("text") ?? target).getBoundingClientRect();
      show(target, box.left, box.bottom);
    });
  });
  frame.addEventListener("keydown", (event) => {
    const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
    if (!step || !arrows.includes(event.target)) return;
    event.preventDefault();
    arrows[arrows.indexOf(event.target) + step]?.focus();
  });
}

/** Fills the frame, which has its width by now, and scrolls to the first evidence. */
function drawDiagram(frame, data) {
  const names = participants(data);
  const { arrows, bands, rows, height } = arrangeRows(data);
  const available = frame.clientWidth - DIAGRAM.times - 20;
  const lane = Math.min(DIAGRAM.maxLane, Math.max(DIAGRAM.minLane, available / names.length));
  const width = Math.max(available, lane * names.length);
  const x = (name) => width / 2 + (names.indexOf(name) - (names.length - 1) / 2) * lane;
  const heading = (name) =>
    svg("text", { x: x(name), y: 20 }, truncate(name, Math.floor(lane / 6)));
  const spaceTime = new SpaceTime({ isVertical: true });
  spaceTime.show({
    lanes: names.map((name) => ({ name, at: x(name) })),
    start: 0,
    end: height,
    breadth: width,
    periods: bands.map(periodOf),
    arrows: arrows.map(arrowOf),
  });
  const shapes = [...spaceTime.element.querySelectorAll(".message")];
  frame.append(
    element("div.corner"),
    svg("svg", { class: "names", width, height: 30 }, names.map(heading)),
    timeColumn(rows, height),
    svg("svg", { width, height }, spaceTime.element),
  );
  listenToMessages(frame, shapes);
  const first = data.messages.findIndex((message) => message.is_evidence);
  shapes[Math.max(0, first)].setAttribute("tabindex", 0);
  if (first < 0) return;
  frame.scrollTop = arrows[first].top - 120;
  frame.scrollLeft = x(data.messages[first].from) - available / 2;
}

export function spaceTimeDiagram(data) {
  if (data.messages.length === 0) return null;
  const frame = element("div.diagram", { role: "group", "aria-label": "Space-time diagram" });
  requestAnimationFrame(() => drawDiagram(frame, data));
  const key = (name, color) => element("span", { style: { "--color": `var(--${color})` } }, name);
  return element(
    "section.card",
    element("h2", "Messages"),
    element(
      "p.soft",
      `${plural(data.messages.length, "message")}. `,
      "Time runs downwards, in order but not to scale. ",
      "Point at an arrow to see its body, or move between the arrows with the up and down keys.",
    ),
    frame,
    element(
      "div.legend",
      key("part of the counterexample", "bad"),
      key("delivered", "accent"),
      key("✕ dropped, with the cause", "warn"),
      key("fault", "fault-tint"),
    ),
  );
}
