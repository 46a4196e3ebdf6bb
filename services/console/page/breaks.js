// The fault menu of a node: suspend, crash, cut, delay, drop, heal. Active faults are listed above
// it. Nodes accept faults only if they were started with faults enabled.

import { postJson } from "./http.js";
import { byId, element, icon, setText } from "./dom.js";
import { marks, nodesOf } from "./state.js";
import { list, record, text } from "./values.js";

const part = (name) => byId(`break-${name}`);
const value = (name) => Number(part(name).value);

/** What the form of each fault requests. */
const REQUESTS = {
  suspend: () => ({ for_ms: Math.round(value("seconds") * 1000) }),
  crash: () => ({}),
  cut: () => ({
    peers: [...document.querySelectorAll("#break-peers :checked")].map((box) => box.value),
    direction: part("direction").value,
  }),
  delay: () => ({
    min_ms: value("least"),
    max_ms: Math.max(value("least"), value("most")),
  }),
  drop: () => ({ probability: value("percent") / 100 }),
};

export class Breaks {
  constructor() {
    part("heal").onclick = () => this.send({ fault: "heal" });
    part("menu").onsubmit = (event) => {
      event.preventDefault();
      part("confirm").hidden = true;
      const { fault } = event.target.parentNode.dataset;
      const request = { fault, ...REQUESTS[fault]() };
      if (request.peers?.length === 0) this.report("Choose at least one peer.", "error");
      else this.send(request);
    };
    part("crash").onclick = () => {
      part("confirm").hidden = false;
      part("crash-yes").focus();
    };
    part("crash-no").onclick = () => {
      part("confirm").hidden = true;
    };
  }

  async send(body) {
    const node = this.key;
    this.report("…");
    try {
      await postJson("/break", { node, ...body });
      if (body.fault === "heal") this.names = null;
      this.report(
        body.fault === "heal"
          ? `All faults of ${node} are removed.`
          : `Done: ${body.fault} ${node}.`,
        "done",
      );
    } catch (error) {
      this.report(error.message, "error");
    }
  }

  report(text, kind = "soft") {
    part("result").className = kind;
    setText(part("result"), text);
  }

  update(app, node, now) {
    if (this.key !== node.key) {
      this.key = node.key;
      this.report("");
      this.names = null;
    }
    const broken = marks(node, now);
    const shown = broken.map(([, words]) => words).join("|");
    if (shown !== this.shown) {
      this.shown = shown;
      part("marks").replaceChildren(
        ...broken.map(([picture, words]) => element("li", icon(picture), ` ${words}`)),
      );
    }
    const can = node.faults_on && app.live;
    part("marks").hidden = broken.length === 0;
    part("heal").hidden = broken.length === 0 || !can;
    part("menu").hidden = !can;
    part("note").hidden = can;
    setText(
      part("note"),
      !app.live
        ? "The page shows past data. Go live to inject faults."
        : "Fault injection is off for this node. Restart it with ENSEMBLE_FAULTS=on.",
    );
    const peers = nodesOf(app.state, node.system).filter(
      (each) => each.key !== node.key && !each.role.includes("registry"),
    );
    const names = peers.map((each) => each.name).join("|");
    if (names !== this.names) {
      this.names = names;
      const cut = list(node.faults.cut)
        .flatMap((each) => list(record(each).peers))
        .map((each) => text(each));
      part("peers").replaceChildren(
        ...peers.map((each) =>
          element(
            "label.check",
            element("input", {
              type: "checkbox",
              value: each.name,
              "data-peer": each.name,
              checked: cut.includes(each.name),
            }),
            each.name,
          ),
        ),
      );
    }
  }
}
