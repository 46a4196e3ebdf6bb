// Offers the systems that are not running. Under `ensemble up` a button starts one; elsewhere the
// page shows the command.

import { composeUp, control } from "/page/control.js";
import { Keyed, element, set, setText } from "/page/dom.js";
import { title } from "/page/format.js";
import { systems } from "/page/state.js";
import { text } from "/page/values.js";

export class Starter {
  /** `wanted` selects systems by name. */
  constructor(app, wanted = (_system) => true) {
    this.app = app;
    this.wanted = wanted;
    this.starting = new Set();
    const list = element("ul.offers");
    this.heading = element("h2");
    this.status = element("p.soft#starter-status", { role: "status" });
    this.element = element(
      "section.starter#starter",
      { "aria-label": "Systems that are not running" },
      element("div.row", this.heading, this.status),
      list,
    );
    this.cards = new Keyed(
      list,
      (system, definition) => this.create(system, text(definition.about)),
      ({ button }, _definition, system) => {
        const verb = app.state.supervised ? "Start" : "How to start";
        const isStarting = this.starting.has(system);
        const action = isStarting ? "Starting…" : verb;
        setText(button, this.isCompact && !isStarting ? title(system) : action);
        set(button, { "aria-label": `${action} ${title(system)}` });
      },
    ).inOrder();
  }

  create(system, about) {
    const button = element("button", {
      "data-start": system,
      title: about,
      onclick: () => this.start(system),
    });
    const name = element("a", { href: `#/${system}` }, title(system));
    const node = element("li.box", name, button, element("p.soft", about));
    return { node, button };
  }

  async start(system) {
    if (this.starting.has(system)) return;
    if (!this.app.state.supervised) {
      const compose = composeUp(system);
      return this.report(`Run “${compose}”, or “kubectl apply -k k8s/overlays/${system}”.`);
    }
    this.starting.add(system);
    this.report("");
    try {
      await control("up", system);
      // The user may have gone elsewhere, or be starting several systems.
      if (this.element.isConnected && this.starting.size === 1) location.hash = `#/${system}`;
    } catch (error) {
      this.report(`${title(system)}: ${error.message}`, "error");
    }
    this.starting.delete(system);
  }

  report(message, kind = "soft") {
    set(setText(this.status, message), { class: kind });
    this.app.draw(false);
  }

  /** With `isCompact`, each system has only a button. */
  update(app, { isCompact = false } = {}) {
    this.isCompact = isCompact;
    this.element.classList.toggle("box", isCompact);
    setText(this.heading, isCompact ? "Start another system" : "Not running");
    const running = systems(app.state).filter((system) => !this.starting.has(system));
    const offered = [...app.definitions].filter(
      ([system]) => this.wanted(system) && !running.includes(system),
    );
    const isEmpty = offered.length === 0 && this.status.className !== "error";
    this.element.hidden = isEmpty || app.state.at === 0 || app.history.file !== null;
    this.cards.show(offered);
  }
}
