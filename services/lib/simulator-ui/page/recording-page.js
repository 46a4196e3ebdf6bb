// Starts the page for a recorded run of real processes. Such a run has no model that explains its
// steps, so the page adds the nodes' logs, the messages' bodies, and ways to skip what is dull.

import { App } from "./app.js";
import { Diagram, inMs } from "./diagram.js";
import { milliseconds } from "./inspector.js";
import { Details } from "./plain.js";
import { RecordedRun } from "./recording.js";
import { byId, element, memo, patch, set, unit } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { placeOnCircle } from "/page/stage.js";
import { clamp, record } from "/page/values.js";

/** The usual width of a step in the diagram, in rem, and the most steps that it draws. */
const STEP_WIDTH = 1.7;
const STEPS_LIMIT = 2000;
/** The log has the lines of this many steps before the current one, and of as many after it. */
const LOG_REACH = 60;
/** The most characters of log lines to show for the current step, and for others. */
const LOG_LIMIT = 20_000;
const LOG_PREVIEW_LIMIT = 400;
const MESSAGES_LIMIT = 50;

const run = new RecordedRun(byId("recording").content.firstChild.data);

/** Spaces the steps evenly, because messages may take no time at all. Hidden steps take no room. */
class StepDiagram extends Diagram {
  createAxis() {
    const ofEvent = (index) =>
      run.events[index].position + (run.events[index].is_routine ? 0.5 : 0);
    return { run, folds: new Map(), ofTime: (time) => ofEvent(run.indexAt(time)) };
  }

  choosePeriod() {
    const span = clamp((this.size.width / unit() / STEP_WIDTH) * this.zoom, 4, STEPS_LIMIT);
    return { from: Math.max(0, this.scene.event.position + 1 - span * 0.96), span };
  }

  eventsSince(from) {
    const { event } = this.scene;
    const steps = run.shown.slice(Math.floor(from), event.position);
    return [...new Set([...steps, event])].map((step) => step.index);
  }

  ticks(indexes) {
    const times = indexes.map((index) => run.events[index].at);
    return times.filter((time, at) => at === 0 || inMs(time) !== inMs(times[at - 1]));
  }

  arrow(message, until, progress, dropped) {
    const arrow = super.arrow(message, until, progress, dropped);
    const sent = this.x(message.step.at);
    return { ...arrow, sent, ended: Math.max(arrow.ended, sent + this.scale / 2) };
  }
}

const isNode = ({ name }) => run.about.nodes.includes(name);

/** Puts the nodes on a circle, and the clients and services along its sides. */
function place(all, area) {
  const { width, rem } = area;
  const places = placeOnCircle(all.filter(isNode), area);
  for (const [index, { name }] of all.filter((each) => !isNode(each)).entries()) {
    const x = index % 2 === 0 ? rem * 3 : width - rem * 3;
    places.set(name, { x, y: rem * (2 + 3 * Math.floor(index / 2)), radius: rem });
  }
  return places;
}

/** Clients and services report no state. */
class NodeStates extends Details {
  update(scene) {
    super.update({ ...scene, nodes: scene.nodes.filter(isNode) });
  }
}

/** The log lines of all nodes, in the order of their steps. */
class Log {
  constructor(app) {
    this.app = app;
    this.list = element("ol#log", { tabindex: 0, "aria-label": "Log lines" });
    byId("chapter").after(element("div#log-frame", element("h2", "Log"), this.list));
  }

  update({ event }) {
    const { logged } = run;
    if (event === this.event && logged === this.logged) return;
    this.event = event;
    this.logged = logged;
    const count = logged.findLastIndex((step) => step.index < event.index) + 1;
    const past = logged.slice(Math.max(0, count - LOG_REACH), count);
    if (event.log !== null) past.push(event);
    const steps = [...new Set([...past, ...logged.slice(count, count + LOG_REACH)])];
    const rows = steps.map((step) => {
      const order = Math.sign(step.index - event.index);
      return memo(step, [order], () => this.drawLines(step, order));
    });
    const hint = "Lines that a node writes to standard error appear here.";
    patch(this.list, rows.length > 0 ? rows : element("li.soft", hint));
    // Most of the room goes to the lines that led to this step.
    const { offsetTop = 0, offsetHeight = 0 } = this.list.children[past.length - 1] ?? {};
    const above = this.list.clientHeight - offsetHeight - unit() * 2.5;
    this.list.scrollTop = offsetTop - Math.max(0, above);
  }

  /** `order` is -1 for an earlier step, 0 for the current one, and 1 for a later one. */
  drawLines({ index, at, node, log }, order) {
    const limit = order === 0 ? LOG_LIMIT : LOG_PREVIEW_LIMIT;
    const button = element(
      "button",
      { "aria-current": order === 0 && "step", onclick: () => this.app.player.seek(index) },
      element("time", milliseconds(at)),
      element("b", node),
      element("span", log.length > limit ? `${log.slice(0, limit)}… (see ${node}.log)` : log),
    );
    return element("li", { "data-later": order > 0 }, button);
  }
}

/** What the current step has changed, and the bodies of its messages. */
class StepFacts {
  constructor() {
    this.list = element("dl#step");
    byId("sentence").after(this.list);
  }

  update({ narrated: { event } }) {
    if (event === this.event) return;
    this.event = event;
    const { message, sent } = event;
    const outgoing = ({ id, receiver, dropped, body }) => [
      `to ${receiver}${dropped ? `, dropped by ${dropped}` : id < 0 ? ", duplicated" : ""}`,
      JSON.stringify(body),
    ];
    const facts = [
      message && [`from ${message.sender}`, JSON.stringify(message.body)],
      ...changesOf(event),
      ...sent.slice(0, MESSAGES_LIMIT).map(outgoing),
    ];
    const row = ([name, value]) => [element("dt", name), element("dd", element("code", value))];
    patch(this.list, facts.filter(Boolean).map(row));
  }
}

/** The fields of its node's state that a step has changed, each with its old and new value. */
function changesOf({ index, node, states }) {
  if (!node || !states) return [];
  const fieldsOf = (state) => new Map(Object.entries(record(state) === state ? state : { state }));
  const before = fieldsOf(run.stateBefore(index, node) ?? {});
  const after = fieldsOf(states[node]);
  return [...new Set([...after.keys(), ...before.keys()])].flatMap((name) => {
    const [was, is] = [before, after].map((fields) => JSON.stringify(fields.get(name) ?? null));
    return was === is ? [] : [[name, `${was} → ${is}`]];
  });
}

/** A checkbox for each message type. */
function drawFilter(app) {
  const checkbox = (group) => {
    const onchange = ({ target }) => {
      group.isHidden = !target.checked;
      run.hideSteps();
      app.draw();
    };
    return element(
      "label.check",
      { "data-color": group.color },
      element("input", { type: "checkbox", checked: true, value: group.kind, onchange }),
      truncate(group.kind, 24),
    );
  };
  const name = { role: "group", "aria-label": "Message types to show" };
  return element("div.legend#filter", name, run.groups.map(checkbox));
}

function drawJumps(app, { about, faults, violation }) {
  const option = (index, time, text) =>
    element("option", { value: index, disabled: !index }, `${inMs(time)}: ${text}`);
  const onchange = ({ target }) => {
    app.player.seek(Number(target.value));
    target.value = "";
  };
  return element(
    "select#jump",
    { "aria-label": "Jump to", hidden: !violation && about.faults.length === 0, onchange },
    element("option", { value: "", hidden: true }, "Jump to…"),
    violation && option(violation.index, about.violation.at_us, "the violation"),
    about.faults.map((fault) =>
      option(faults.get(fault)?.index, fault.began_us, `${fault.kind} ${fault.description}`),
    ),
  );
}

function drawCaveats({ is_simulated: isSimulated, from_us: from, until_us: until, ended_us: end }) {
  const period = `${inMs(from)} to ${inMs(until ?? end)}`;
  return element(
    "p.soft#caveats",
    (from > 0 || until !== null) &&
      element("b", `The run is too long for one page, which shows only ${period}. `),
    "The diagram is in step order, not to scale. ",
    !isSimulated &&
      "Output is matched to steps by its timing, which is a guess while a node is busy.",
  );
}

const title = run.about.is_simulated ? "Simulated run" : "Real-time run";
const simulation = { title, parameters: [], bugs: [], invariants: [], requests: [] };
const app = new App(simulation, { place, Details: NodeStates, Diagram: StepDiagram });
app.views.push(new Log(app), new StepFacts());
byId("title").after(drawJumps(app, run));
byId("tools").prepend(drawCaveats(run.about));
byId("legend").after(drawFilter(app));
const hasStates = run.events.some((step) => step.node && step.states);
set(document.body, { "data-exported": true, "data-stateless": !hasStates });
app.open(run, run.violation?.index ?? 0);
