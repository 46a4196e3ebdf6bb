// A system's page. The first screen has its drawing, a command line, its main actions, the fault
// buttons and its events. Its guarantees and node states follow below.
//
// The first script of a system's panel exports its drawing (see live.js) and its `actions` (see
// actions.js). It may also export `figures(scene)`, a list of [value, words], and `Details`:
//
//     constructor(app)
//     element                 optional: beside the drawing, or under it if the panel `isStacked`
//     more                    optional: below the screen
//     update(scene, jumped)   fits `app.drawingHeight`; `jumped` is true after a jump in time
//     close()                 optional
//
// If `ensemble scale` can change its size, it also exports `member`: "node" or "worker".
// If it has a textbook version, it exports `textbook`: {about}.

import { ActionForm } from "./actions.js";
import { Commands } from "./commands.js";
// Only panels use this. It is loaded here, because `loadPanel` renews only the URLs of a panel.
import "/page/space-time.js";
import { element, heightOf, patch, screen, set, setText, unit } from "/page/dom.js";
import { Feed } from "./feed.js";
import { truncate, title } from "/page/format.js";
import { Guarantees } from "./guarantees.js";
import { Picture, commonLegend, loadPanel } from "./live.js";
import { missingSystemsNote } from "./missing.js";
import { Nemesis } from "./nemesis.js";
import { Starter } from "./starter.js";
import { nodesOf } from "/page/state.js";
import { Table } from "./table.js";
import { Terminal } from "./terminal.js";
import { list, text } from "/page/values.js";

/** Matches when the two columns are side by side, using the breakpoint from style.css. */
const WIDE = window.matchMedia("(min-width: 62rem)");

export class SystemView {
  constructor(app, system) {
    this.app = app;
    this.system = system;
    this.about = element("p.lead");
    this.version = element("span.tag#textbook", { hidden: true }, "textbook version");
    this.simulator = element("a.button#simulate", { hidden: true }, "Step through it");
    this.drawn = element("div#drawing", element("h2.unseen", "Drawing"));
    this.terminal = new Terminal(app, system);
    this.stop = this.commandButton("Stop system", `down ${system}`);
    this.stop.title = "Stop all nodes. Data on disk is kept, and data in memory is lost.";
    this.actions = [];
    this.loading = null;
    this.actionList = element("div#actions");
    this.toggle = element("button.link#all-commands", {
      onclick: () => this.showCommands(this.commands.element.hidden),
      hidden: true,
    });
    this.use = element(
      "section.box#use",
      { "aria-label": "Use it" },
      element("div.row.between", element("h2", "Use it"), this.toggle),
      this.actionList,
    );
    this.nemesis = new Nemesis(app);
    this.feed = new Feed(app, { id: `${system}-feed` });
    this.starter = new Starter(app, (name) => name === system);
    this.table = new Table(app);
    this.state = element(
      "details#raw-state",
      { ontoggle: () => app.draw(false) },
      element("summary", "Node states"),
      this.table.element,
    );
    this.guarantees = new Guarantees();
    this.below = element("div.stack.below", this.guarantees.element, this.state);
    this.element = screen({
      heading: truncate(title(system), 60),
      beside: [this.version, this.about, this.simulator, this.stop],
      left: [this.starter.element, this.drawn, this.terminal.element],
      right: [this.use, this.nemesis.element, this.feed.element],
      below: this.below,
    });
  }

  /** A button that runs a cluster command, as if the user had typed it. */
  commandButton(label, command) {
    const onclick = async () => {
      if (button.ariaDisabled) return;
      button.ariaDisabled = "true";
      await this.terminal.runLine(`ensemble ${command}`);
      button.ariaDisabled = null;
    };
    const button = element("button.button", { "data-command": command, onclick }, label);
    return button;
  }

  /** Loads the system's drawing and styles, and creates its forms. */
  async load(definition) {
    const panel = await loadPanel(this.app, this.system, this.about);
    if (!panel || this.closed) return;
    const { Details, actions = [], member, textbook, isStacked } = panel;
    this.picture = new Picture(this.app, this.system, panel);
    this.details = Details && new Details(this.app);
    this.figures = element("ul.diagram-figures.numbers");
    const legends = element("div.row", this.picture.drawing.legend, commonLegend());
    const figure = element("div.figure", this.figures, this.picture.frame, legends);
    this.drawn.append(
      element(isStacked ? "div.system.stacked" : "div.system", figure, this.details?.element),
    );
    if (this.details?.more) this.below.prepend(this.details.more);
    this.commands = new Commands(
      this.terminal,
      list(definition.commands),
      list(definition.examples),
    );
    this.actions = actions.map((action) => new ActionForm(this.commands, action));
    this.actionList.append(...this.actions.map((action) => action.element));
    this.use.append(this.commands.element);
    if (member) {
      this.size = element(
        "div.row#size",
        this.commandButton(`Add a ${member}`, `scale ${this.system} +1`),
        this.commandButton(`Remove a ${member}`, `scale ${this.system} -1`),
      );
      this.use.append(this.size);
    }
    this.toggle.hidden = actions.length === 0;
    this.showCommands(actions.length === 0);
    this.versions = {
      usual: { about: text(definition.about) },
      textbook: textbook && { ...textbook, hasFixedSize: !definition.can_scale_textbook },
    };
    const lesson = text(definition.first_lesson);
    set(this.simulator, { href: `simulate/${this.system}#lesson=${lesson}`, hidden: !lesson });
    this.app.draw(true);
  }

  /** Switches between the main actions and the form for all commands. */
  showCommands(isShown) {
    this.commands.element.hidden = !isShown;
    this.actionList.hidden = isShown;
    setText(this.toggle, isShown ? "Main actions" : "Examples and all commands");
  }

  /** Says which version of the system the nodes run. */
  showVersion(nodes) {
    const { usual, textbook } = this.versions;
    const version = (nodes.some((node) => node.is_textbook) && textbook) || usual;
    this.version.hidden = version === usual;
    set(setText(this.about, version.about), { title: version.about });
    if (this.size) this.size.hidden = this.stop.hidden || Boolean(version.hasFixedSize);
  }

  update(app, jumped) {
    const definition = app.definitions.get(this.system);
    const nodes = nodesOf(app.state, this.system);
    if (definition) {
      this.loading ??= this.load(definition);
    } else if (nodes.length > 0) {
      setText(this.about, missingSystemsNote(app));
    } else if (app.definitions.size > 0) {
      setText(this.about, "There is no such system. See the overview for a list of systems.");
    }
    set(this.element, { "data-empty": nodes.length === 0 && app.live });
    this.starter.update(app);
    app.drawingHeight = Math.max(22 * unit(), WIDE.matches ? heightOf(this.drawn) : 34 * unit());
    for (const action of this.actions) action.update(app);
    // Only the supervisor of `ensemble up` can start and stop processes, and only on its machine.
    const isHere = nodes.length > 0 && !nodes.some((node) => node.is_remote);
    this.stop.hidden = !app.state.supervised || !app.live || !isHere;
    if (this.versions) this.showVersion(nodes);
    this.nemesis.update(nodes);
    this.feed.update(this.system);
    this.guarantees.update(app, (each) => each.system === this.system);
    if (this.state.open) this.table.update(nodes);
    const scene = this.picture?.update(jumped);
    if (!scene) return;
    const item = ([value, words]) => element("li", element("b", value), " ", words);
    patch(this.figures, this.picture.panel.figures?.(scene).map(item));
    this.details?.update(scene, jumped);
  }

  close() {
    this.closed = true;
    this.details?.close?.();
    this.terminal.close();
  }
}
