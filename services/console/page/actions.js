// A system's two or three main actions. Each one is a row of input fields with a button.

import { element, field, patch, set, setText } from "/page/dom.js";

/**
 * @typedef {object} Field
 * @property {string} name
 * @property {string} label
 * @property {string | number} [value] The default.
 * @property {string} [type] "number", with `min` and `max`.
 * @property {number} [min]
 * @property {number} [max]
 * @property {boolean} [optional] Whether it may be empty.
 * @property {(app: any) => any[][]} [options] The values and labels of a select.
 *
 * @typedef {object} Action An entry of the `actions` that a panel exports.
 * @property {string} label
 * @property {Field[]} [fields]
 * @property {(values: any, app: any) => any[]} [words] A command of the system.
 * @property {(values: any, app: any) => Promise<string>} [run] Other work; returns its output.
 * @property {(app: any, run: () => Promise<void>) => Promise<void>} [around] Runs the command.
 * @property {boolean} [isRepeatable] Whether a second click runs it again instead of cancelling it.
 */

export class ActionForm {
  /**
   * @param {import("./commands.js").Commands} commands
   * @param {Action} action
   */
  constructor(commands, action) {
    this.commands = commands;
    this.terminal = commands.terminal;
    this.action = action;
    this.selects = [];
    this.button = element("button.primary", { type: "submit" }, action.label);
    this.element = element(
      "form.action",
      {
        "data-action": action.label,
        onsubmit: (event) => {
          event.preventDefault();
          this.submit();
        },
      },
      (action.fields ?? []).map((each) => field(each.label, this.createInput(each))),
      this.button,
    );
  }

  /** @param {Field} definition */
  createInput({ name, value, type, min, max, optional, options }) {
    if (!options) {
      const required = !optional;
      return element("input", { name, value, type, min, max, required, autocomplete: "off" });
    }
    const select = element("select", { name });
    const entry = { select, options, value, shown: [], chosen: null };
    select.onchange = () => (entry.chosen = entry.shown[select.selectedIndex]);
    this.selects.push(entry);
    return select;
  }

  update(app) {
    for (const entry of this.selects) {
      const { select, options, chosen } = entry;
      entry.shown = options(app);
      // Keep the user's choice while that node is down, so that another node is not silently
      // selected.
      if (chosen && !entry.shown.some(([value]) => value === chosen[0]))
        entry.shown = [...entry.shown, chosen];
      const option = ([value, label]) =>
        element("option", { "data-key": value, value, selected: value === entry.value }, label);
      patch(select, entry.shown.map(option));
      if (chosen && select.value !== String(chosen[0])) select.value = chosen[0];
    }
  }

  async submit() {
    const { action, terminal, button } = this;
    if (this.running) return this.running.abort();
    const values = Object.fromEntries(new FormData(this.element));
    const controller = new AbortController();
    if (!action.isRepeatable) {
      this.running = controller;
      setText(button, action.words ? "Cancel" : "Working…");
    }
    set(this.element, { "aria-busy": "true" });
    await terminal.attempt(controller, async () => {
      if (!action.words) return terminal.print(await action.run(values, terminal.app));
      const words = this.commands.simplify(action.words(values, terminal.app).map(String));
      terminal.fill(words);
      const run = () => terminal.run(words, { signal: controller.signal });
      await (action.around ? action.around(terminal.app, run) : run());
    });
    this.running = null;
    set(this.element, { "aria-busy": null });
    setText(button, action.label);
  }
}
