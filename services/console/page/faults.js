// A node's fault menu (pause, partition, delay, slow, loss and heal) and the list of its active
// faults. A node only accepts faults if it was started with fault injection enabled.

import { faultsUnavailable, injectFault } from "/page/control.js";
import { byId, element, icon, patch, setText } from "/page/dom.js";
import { activeFaults, hasExited, nodesOf } from "/page/state.js";
import { list, record, text } from "/page/values.js";

const part = (name) => byId(`fault-${name}`);
const value = (name) => Number(part(name).value);

/** Reads the request fields of each fault from its form. */
const REQUESTS = {
  pause: () => ({ for_ms: Math.round(value("seconds") * 1000) }),
  partition: () => ({
    peers: [...part("peers").querySelectorAll(":checked")].map((box) => box.value),
    direction: part("direction").value,
  }),
  delay: () => ({
    min_ms: value("min"),
    max_ms: Math.max(value("min"), value("max")),
  }),
  slow: () => ({ delay_ms: value("slow-ms"), ramp_ms: Math.round(value("ramp") * 1000) }),
  loss: () => ({ probability: value("percent") / 100 }),
};

export class FaultMenu {
  constructor() {
    part("heal").onclick = () => this.send({ fault: "heal" });
    part("menu").onsubmit = (event) => {
      event.preventDefault();
      const { fault } = event.target.parentNode.dataset;
      const request = { fault, ...REQUESTS[fault]() };
      if (this.hasPeers && request.peers?.length === 0)
        this.showResult("Choose at least one peer.", "error");
      else this.send(request);
    };
  }

  async send(body) {
    const node = this.service;
    this.showResult("…");
    try {
      await injectFault(this.key, body);
      this.showResult(
        body.fault === "heal"
          ? `Healed all faults on ${node}.`
          : `Injected a ${body.fault} fault into ${node}.`,
        "done",
      );
    } catch (error) {
      this.showResult(error.message, "error");
    }
  }

  showResult(text, kind = "soft") {
    part("result").className = kind;
    setText(part("result"), text);
  }

  update(app, node, now) {
    if (this.key !== node.key) {
      this.key = node.key;
      this.showResult("");
    }
    this.service = node.service;
    this.hasPeers = node.has_peers;
    part("peers").parentNode.hidden = !node.has_peers;
    part("slow-open").parentNode.hidden = !node.has_peers;
    const faults = activeFaults(node, now);
    const items = faults.map(([picture, words]) => element("li", icon(picture), ` ${words}`));
    patch(part("list"), items);
    const obstacle =
      faultsUnavailable(app, node) || (hasExited(node) ? `${node.service} is not running.` : "");
    const isEnabled = obstacle === "";
    part("list").hidden = faults.length === 0;
    part("heal").hidden = faults.length === 0 || !isEnabled;
    part("menu").hidden = !isEnabled;
    part("note").hidden = isEnabled;
    setText(part("note"), obstacle);
    const peers = nodesOf(app.state, node.system).filter(
      (each) => each.key !== node.key && each.has_peers && node.has_peers,
    );
    const blocked = list(node.faults.partitions)
      .flatMap((each) => list(record(each).peers))
      .map((each) => text(each));
    // The node's state may arrive before or after the response to a heal. Including it in the key
    // resets the checkboxes whenever it changes.
    const checkbox = ({ name, service }) =>
      element(
        "label.check",
        { "data-key": `${node.key} ${name} ${blocked}` },
        element("input", {
          type: "checkbox",
          value: name,
          "data-peer": name,
          checked: blocked.includes(name),
        }),
        service,
      );
    patch(part("peers"), peers.map(checkbox));
  }
}
