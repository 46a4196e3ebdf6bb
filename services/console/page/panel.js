// The side panel for the selected node, with its health, address, traffic, state, events, log,
// traces and faults.

import { FaultMenu } from "./faults.js";
import { byId, icon, set, setText } from "/page/dom.js";
import { Feed } from "./feed.js";
import { age, count, truncate, title, words } from "/page/format.js";
import { LogView } from "./logs.js";
import { conditionOf, hasExited, isReporting, roleOf } from "/page/state.js";
import { Tree } from "/page/tree.js";
import { byName, number } from "/page/values.js";

const PEERS_LIMIT = 12;

const part = (name) => byId(`panel-${name}`);

export class Panel {
  constructor(app) {
    this.root = byId("panel");
    part("close").append(icon("close", "1.25em"));
    part("close").onclick = () => this.close();
    this.faultMenu = new FaultMenu();
    this.tree = new Tree();
    this.feed = new Feed(app, {
      heading: "Recent events",
      max: 8,
      id: "panel-events",
      newestLast: true,
    });
    this.lines = new LogView(app);
    part("state").append(this.tree.element);
    part("body").append(this.feed.element, this.lines.element);
  }

  get isOpen() {
    return !this.root.hidden;
  }

  open(app) {
    this.opener = /** @type {HTMLElement} */ (document.activeElement);
    this.root.hidden = false;
    this.drawn = 0;
    this.root.scrollTop = 0;
    this.update(app);
    part("title").focus();
  }

  close() {
    if (!this.isOpen) return;
    this.root.hidden = true;
    this.opener?.focus({ preventScroll: true });
  }

  update(app) {
    if (this.root.hidden) return;
    const node = app.state.nodes.get(app.chosen);
    const now = app.now;
    part("body").hidden = !node;
    if (!node) {
      setText(part("title"), app.chosen);
      setText(part("role"), "Not running at this time");
      return;
    }
    setText(part("title"), node.service);
    setText(part("role"), `${words(roleOf(node))} · ${node.role} on ${node.host}`);
    setText(part("health"), node.process === "restarting" ? "Down" : title(conditionOf(node)));
    set(part("health"), { "data-health": node.health });
    // The supervisor can report an exit before the health changes.
    const isSettled = node.health === "unreachable" || isReporting(node);
    const since = node.since > 0 && isSettled ? `for ${age(now - node.since)}` : "";
    setText(part("since"), node.waiting ? `${since}. It ${node.waiting}` : since);
    setText(part("address"), node.address || "unknown");
    setText(part("started"), describeProcess(node, now));
    setText(part("traffic"), describeTraffic(app.state, node));
    setText(part("state").firstChild, isReporting(node) ? "State" : "Last known state");
    const query = new URLSearchParams({ service: node.role, node: node.name });
    set(part("traces"), { href: `#/traces/?${query}` });
    this.faultMenu.update(app, node, now);
    // Four updates per second are enough for a reader.
    if (performance.now() - this.drawn > 250) {
      this.drawn = performance.now();
      this.tree.update(node.view ?? { view: "not received yet" });
    }
    this.feed.update(node.key);
    this.lines.update(app, node);
  }
}

/** The start time of a node that is not reporting may be that of an earlier process. */
function describeProcess(node, now) {
  if (node.process === "restarting") return "not running, restarts soon";
  if (hasExited(node)) return "not running";
  if (node.process === "paused") return "paused";
  if (!isReporting(node)) return "not responding";
  return node.started === null ? "start time unknown" : `running for ${age(now - node.started)}`;
}

/** The traffic of a node by peer. */
function describeTraffic(state, node) {
  const { system } = node;
  const traffic = isReporting(node) ? node.traffic : {};
  const serviceOf = (name) => state.nodes.get(`${system}/${name}`)?.service ?? name;
  const peers = Object.entries(traffic)
    .filter(([, rate]) => number(rate) > 0)
    .sort(([a], [b]) => byName(a, b));
  if (peers.length === 0) return "no messages to peers";
  const shown = peers
    .slice(0, PEERS_LIMIT)
    .map(([name, rate]) => `${count(rate)} to ${truncate(serviceOf(name), 20)}`);
  const more = peers.length - shown.length;
  return `messages per second: ${shown.join(", ")}${more > 0 ? `, and to ${more} more` : ""}`;
}
