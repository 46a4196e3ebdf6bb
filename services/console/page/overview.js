// The overview: every running system in its own drawing, a button that sends it a
// request, recent events, and the systems that can be started.

import { element, icon, patch, screen, set, setText } from "/page/dom.js";
import { Feed } from "./feed.js";
import { some, title } from "/page/format.js";
import { Tiles, commonLegend } from "./live.js";
import { missingSystemsNote } from "./missing.js";
import { Nemesis } from "./nemesis.js";
import { Starter } from "./starter.js";
import { systems } from "/page/state.js";
import { Terminal } from "./terminal.js";
import { list, text } from "/page/values.js";

export class OverviewView {
  constructor(app) {
    this.overview = new Tiles(app, "overview");
    this.feed = new Feed(app);
    this.nemesis = new Nemesis(app, { hasList: false });
    this.starter = new Starter(app);
    this.terminal = new Terminal(app, "");
    this.summary = element("p.lead#overview-summary");
    this.drawing = element("div#drawing", this.overview.element);
    this.course = element("a.button#course", { hidden: true }, "Start the course");
    this.useTitle = element("h2");
    this.requests = element("div.buttons");
    this.use = element("section.box#use", this.useTitle, this.requests);
    this.element = screen({
      heading: "Overview",
      beside: [this.summary, this.course],
      left: [this.drawing, commonLegend([[icon("crown"), "leader"]]), this.terminal.element],
      right: [this.use, this.nemesis.element, this.feed.element],
    });
  }

  update(app, jumped) {
    const nodes = [...app.state.nodes.values()];
    const running = systems(app.state);
    const isEmpty = nodes.length === 0 && app.live;
    set(this.element, { "data-empty": isEmpty });
    const summary = missingSystemsNote(app) || summarize(app.state);
    setText(this.summary, app.state.at === 0 ? "Waiting for the console…" : summary);
    this.overview.update(running, jumped);
    this.offerRequests(app, running);
    const first = [...app.definitions.values()].find((definition) => definition.first_lesson);
    const href = first && `simulate/${first.system}#lesson=${first.first_lesson}`;
    set(this.course, { href, hidden: !first });
    // The systems that can be started fill the empty page, and move aside once one is running.
    const neighbor = isEmpty ? this.terminal.element : this.nemesis.element;
    if (neighbor.nextSibling !== this.starter.element) neighbor.after(this.starter.element);
    this.starter.update(app, { isCompact: !isEmpty });
    this.nemesis.update(nodes);
    this.feed.update();
  }

  /** Shows a button for each running system, which runs the system's first example. */
  offerRequests(app, running) {
    const firstExample = (system) => text(list(app.definitions.get(system)?.examples)[0]);
    const offered = running.filter(firstExample);
    const isSingle = offered.length === 1;
    const button = (system) => {
      const line = firstExample(system);
      const onclick = () => this.terminal.runLine(line);
      const attributes = { "data-key": line, "data-send": system, title: line, onclick };
      return element("button.primary", attributes, isSingle ? "Send a request" : title(system));
    };
    this.use.hidden = offered.length === 0;
    setText(this.useTitle, isSingle ? "Use it" : "Send a request to");
    patch(this.requests, offered.map(button));
  }

  close() {
    this.terminal.close();
  }
}

/** The size and the health of the cluster, in a sentence. */
function summarize(state) {
  const nodes = [...state.nodes.values()];
  if (nodes.length === 0) return "No system is running.";
  const systemCount = systems(state).length;
  const hostCount = new Set(nodes.map((node) => node.view?.host).filter(Boolean)).size;
  let size = some(nodes.length, "node");
  if (systemCount > 1) size += ` in ${systemCount} systems`;
  else if (hostCount > 1) size += ` on ${hostCount} hosts`;
  const serving = nodes.filter((node) => node.health === "serving").length;
  const faulty = nodes.filter((node) => Object.keys(node.faults).length > 0).length;
  const facts = [
    size,
    serving === nodes.length ? "all serving" : `${serving} serving`,
    faulty > 0 && `${faulty} with injected faults`,
  ];
  return `${facts.filter(Boolean).join(", ")}. Open a system's tab to see it in detail.`;
}
