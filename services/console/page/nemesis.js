// The fault buttons beside a drawing. The user selects a node, and then kills, stops, starts or
// partitions it with one click. Faults that need parameters are in the node's panel.

import { control, faultsUnavailable, injectFault, otherMachine } from "/page/control.js";
import { element, icon, patch, set, setText } from "/page/dom.js";
import { truncate, words } from "/page/format.js";
import { activeFaults, conditionOf, hasExited, leads, roleOf } from "/page/state.js";

const isDown = (node) => (node.process ? hasExited(node) : node.health === "unreachable");
const needsProcess = (app, node) =>
  faultsUnavailable(app, node) || (isDown(node) ? `${node.service} is not running.` : "");

/** Says why the supervisor cannot stop or start a node, or returns "" if it can. */
function needsSupervisor(app, node) {
  if (node.is_remote) return otherMachine(node);
  // Without a supervisor, the console responds with what to do instead.
  if (node.process || !app.state.supervised) return "";
  return `${node.service} was not started by \`ensemble up\`. Use its own terminal.`;
}

/** `obstacle` returns the reason why a button does not apply to a node, or "". */
const BUTTONS = [
  {
    label: "Kill",
    help: "Kill the process without a clean shutdown. It restarts automatically.",
    obstacle: needsProcess,
    act: (node) =>
      node.process ? control("kill", node.service) : injectFault(node.key, { fault: "kill" }),
  },
  {
    label: "Stop",
    help: "Shut the process down until you start it again.",
    obstacle: (app, node) => {
      if (!node.process) return needsSupervisor(app, node);
      return node.process === "restarting" ? faultsUnavailable(app, node) : needsProcess(app, node);
    },
    act: (node) => control("stop", node.service),
  },
  {
    label: "Start",
    help: "Start a stopped or killed process now.",
    obstacle: (app, node) =>
      needsSupervisor(app, node) || (isDown(node) ? "" : `${node.service} is already running.`),
    act: (node) => control("start", node.service),
  },
  {
    label: "Partition",
    help: "Block all messages between this node and the others until you heal it.",
    obstacle: needsProcess,
    act: (node) => injectFault(node.key, { fault: "partition" }),
  },
];

export class Nemesis {
  /** With `hasList`, there is a button for each node. */
  constructor(app, { hasList = true } = {}) {
    this.app = app;
    this.nodes = [];
    this.error = "";
    this.chips = element("div.chips", { role: "group", "aria-label": "Nodes", hidden: !hasList });
    this.buttons = BUTTONS.map((each) =>
      element(
        `button#node-${each.label.toLowerCase()}`,
        {
          onclick: ({ detail }) => {
            // The second click of a double click does nothing.
            if (detail !== 2) this.attempt(this.obstacle(each), () => each.act(this.node));
          },
        },
        each.label,
      ),
    );
    this.cut = element(
      "button#node-cut",
      { onclick: () => this.attempt(this.cutObstacle(), () => this.cutLink()) },
      "Cut the link",
    );
    this.heal = element(
      "button#node-heal",
      { onclick: () => this.attempt(this.healObstacle(), () => this.healAll()) },
      "Heal",
    );
    this.details = element(
      "button.link#node-details",
      { onclick: () => this.attempt(this.node ? "" : "Select a node first.", () => app.inspect()) },
      "State, log, more faults",
    );
    this.status = element("p#node-status", { role: "status", tabindex: 0 });
    this.waiting = element("p#node-waiting");
    this.element = element(
      "section.box#nemesis",
      { "aria-label": "Break it" },
      element("div.row.between", element("h2", "Break it"), this.details),
      this.chips,
      element("div.buttons", this.buttons, this.cut, this.heal),
      this.status,
      this.waiting,
    );
  }

  get node() {
    return this.nodes.find((node) => node.key === this.app.chosen);
  }

  get faulty() {
    return this.nodes.filter((node) => !isDown(node) && activeFaults(node, this.app.now).length);
  }

  get remote() {
    return this.nodes.filter((node) => node.is_remote);
  }

  /** The running nodes on this machine whose system also has nodes on another one. */
  get nearSide() {
    const systems = new Set(this.remote.map((node) => node.system));
    return this.nodes.filter((node) => systems.has(node.system) && node.process && !isDown(node));
  }

  obstacle(button) {
    if (!this.app.live) return faultsUnavailable(this.app);
    return this.node ? button.obstacle(this.app, this.node) : "Select a node first.";
  }

  healObstacle() {
    if (!this.app.live) return faultsUnavailable(this.app);
    const { faulty } = this;
    if (faulty.length === 0) return "No running node has a fault to heal.";
    return faulty.some((node) => node.faults_on || !node.is_remote) ? "" : otherMachine(faulty[0]);
  }

  cutObstacle() {
    const [node] = this.nearSide;
    return node ? faultsUnavailable(this.app, node) : "No process is running on this machine.";
  }

  /** A node blocks both directions, so the nodes on this machine are enough to cut the link. */
  cutLink() {
    const cut = ({ key, system }) => {
      const peers = this.remote.filter((node) => node.system === system).map((node) => node.name);
      return injectFault(key, { fault: "partition", peers });
    };
    return Promise.all(this.nearSide.map(cut));
  }

  /** Heals every node, because both ends of a link may block it. */
  healAll() {
    const heal = async (node) => {
      if (node.process === "paused") await control("resume", node.service);
      if (node.faults_on) await injectFault(node.key, { fault: "heal" });
    };
    return Promise.all(this.faulty.map(heal));
  }

  /** A button that does not apply stays clickable, so that it can explain why. */
  async attempt(obstacle, act) {
    this.error = obstacle;
    try {
      if (!obstacle) await act();
    } catch (error) {
      this.error = error.message;
    }
    this.app.draw(false);
  }

  update(nodes) {
    this.nodes = nodes;
    const { app, node } = this;
    const situation = [app.live, node?.key, node?.process, node?.health].join();
    if (situation !== this.situation) this.error = "";
    this.situation = situation;
    patch(this.chips, !this.chips.hidden && nodes.map((each) => this.chip(each)));
    const offer = (button, obstacle, help) =>
      set(button, { "aria-disabled": obstacle ? "true" : null, title: obstacle || help });
    BUTTONS.forEach((each, at) => offer(this.buttons[at], this.obstacle(each), each.help));
    this.cut.hidden = this.remote.length === 0;
    offer(this.cut, this.cutObstacle(), "Block all messages to and from the other machines.");
    offer(this.heal, this.healObstacle(), "Remove partitions and other faults from all nodes.");
    set(this.status, { class: this.error ? "error" : "soft" });
    setText(this.status, this.error || (node ? this.explain(node) : "Select a node to break it."));
    const waiter = [node, ...nodes].find((each) => each?.waiting);
    this.waiting.hidden = !waiter;
    setText(this.waiting, waiter ? `${waiter.service} ${waiter.waiting}` : "");
  }

  explain(node) {
    const advice = node.is_remote ? `. To break it, use the console on ${node.host}.` : "";
    return this.describe(node) + advice;
  }

  describe(node) {
    const faults = activeFaults(node, this.app.now).map(([, text]) => text);
    const facts = [isDown(node) ? "" : words(roleOf(node)), conditionOf(node), ...faults];
    return `${node.service}: ${facts.filter(Boolean).join(", ")}`;
  }

  chip(node) {
    const isLeader = leads(this.app.state, node);
    return element(
      "button.chip",
      {
        title: this.describe(node),
        "aria-pressed": String(node.key === this.app.chosen),
        "data-key": node.key,
        "data-chip": node.key,
        "data-health": node.health,
        "data-leads": isLeader,
        "data-faulty": activeFaults(node, this.app.now).length > 0,
        onclick: () => this.app.choose(node.key),
      },
      truncate(node.label, 14),
      isLeader && icon("crown", "0.8em"),
    );
  }
}
