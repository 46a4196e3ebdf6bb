// Draws the messages around a violation as a space-time diagram (Lamport, 1978): a lane for each
// participant, and an arrow for each message. Time runs downwards in the order of the events and
// not to scale, because many messages may share one millisecond.
//
// In a report, this file and report.js are one script.

/* global data, element, tip, placeTip, timestamp, duration, plural */

/** Sizes in px: the time column, the narrowest and widest lane, and a row with and without text. */
const DIAGRAM = { times: 84, minLane: 36, maxLane: 220, textRow: 19, row: 7 };

/** The SVG element `tag`. */
function shape(tag, attributes, ...children) {
  const target = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) target.setAttribute(name, value);
  target.append(...children.flat().filter((child) => child !== null));
  return target;
}

const shorten = (text, max) => (text.length > max ? `${text.slice(0, max - 1)}…` : text);

/** The clients, then the nodes, then the services. */
function participants() {
  const names = new Set(data.messages.flatMap(({ from, to }) => [from, to]));
  const rank = (name) => (/^c\d+$/.test(name) ? 0 : /^n\d+$/.test(name) ? 1 : 2);
  return [...names].toSorted(
    (one, other) => rank(one) - rank(other) || one.localeCompare(other, "en", { numeric: true }),
  );
}

/** Gives the beginning and the end of each message and fault a row, in the order of time. */
function arrangeRows() {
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

/** One message. `x(name)` is the position of a lane. */
function messageArrow({ message, top, bottom }, x, width) {
  const [from, to, isDropped] = [x(message.from), x(message.to), message.dropped_by !== null];
  const side = to < from ? -1 : 1;
  const end = isDropped ? to - side * 14 : to;
  const bend = from === to ? from + 36 : (from + end) / 2;
  const d = `M${from} ${top}Q${bend} ${(top + bottom) / 2} ${end} ${bottom}`;
  const degrees = (Math.atan2((bottom - top) / 2, end - bend) * 180) / Math.PI;
  const text = (content, at, y, wanted) => {
    // The text changes sides at the edge of the diagram. A character is about 7 px wide.
    const reach = at + wanted * (content.length * 7 + 8);
    const towards = reach < 0 || reach > width ? -wanted : wanted;
    const anchor = towards < 0 ? "end" : "start";
    return shape("text", { x: at + towards * 8, y, "text-anchor": anchor }, content);
  };
  return shape(
    "g",
    {
      class: `message${isDropped ? " dropped" : ""}${message.is_evidence ? " evidence" : ""}`,
      role: "img",
      tabindex: -1,
      "aria-label": describeMessage(message),
    },
    shape("path", { class: "target", d }),
    shape("path", { d }),
    shape("circle", { cx: from, cy: top, r: 2.5 }),
    shape("path", {
      class: "end",
      d: isDropped ? "M-4-4l8 8M4-4l-8 8" : "M-1 0l-7-3v6z",
      transform: `translate(${end} ${bottom}) rotate(${isDropped ? 0 : degrees})`,
    }),
    text(shorten(message.label, 24), from, top - 3, side),
    isDropped ? text(shorten(message.dropped_by, 40), end, bottom + 4, side) : null,
  );
}

function faultBand({ fault, top, bottom }, width) {
  const [y, height] = [top - 14, bottom - top + 14];
  return shape(
    "g",
    { class: "band" },
    shape("rect", { x: 0, y, width, height }),
    shape("text", { x: 6, y: top }, `${fault.kind}: ${fault.description}`),
  );
}

/** The time of each row with a text, unless it repeats the time above. */
function timeColumn(rows, height) {
  const labels = rows
    .filter((row) => row.hasText)
    .map((row) => ({ y: row.y, text: timestamp(row.at) }))
    .filter(({ text }, index, all) => text !== all[index - 1]?.text)
    .map(({ y, text }) => shape("text", { x: DIAGRAM.times - 10, y: y + 2 }, text));
  return shape("svg", { class: "times", width: DIAGRAM.times, height }, labels);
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
      const box = target.querySelector("circle").getBoundingClientRect();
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
function drawDiagram(frame) {
  const names = participants();
  const { arrows, bands, rows, height } = arrangeRows();
  const available = frame.clientWidth - DIAGRAM.times - 20;
  const lane = Math.min(DIAGRAM.maxLane, Math.max(DIAGRAM.minLane, available / names.length));
  const width = Math.max(available, lane * names.length);
  const x = (name) => width / 2 + (names.indexOf(name) - (names.length - 1) / 2) * lane;
  const heading = (name) => shape("text", { x: x(name), y: 20 }, shorten(name, lane / 6));
  const shapes = arrows.map((arrow) => messageArrow(arrow, x, width));
  frame.append(
    element("div.corner"),
    shape("svg", { class: "names", width, height: 30 }, names.map(heading)),
    timeColumn(rows, height),
    shape(
      "svg",
      { width, height },
      bands.map((band) => faultBand(band, width)),
      names.map((name) => shape("path", { class: "lane", d: `M${x(name)} 0V${height}` })),
      shapes,
    ),
  );
  listenToMessages(frame, shapes);
  const first = data.messages.findIndex((message) => message.is_evidence);
  shapes[Math.max(0, first)].setAttribute("tabindex", 0);
  if (first < 0) return;
  frame.scrollTop = arrows[first].top - 120;
  frame.scrollLeft = x(data.messages[first].from) - available / 2;
}

// oxlint-disable-next-line no-unused-vars -- report.js calls it.
function spaceTimeDiagram() {
  if (data.messages.length === 0) return null;
  const frame = element("div.diagram", { role: "group", "aria-label": "Space-time diagram" });
  requestAnimationFrame(() => drawDiagram(frame));
  const key = (name, colour) => element("span", { style: `--colour: var(--${colour})` }, name);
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
