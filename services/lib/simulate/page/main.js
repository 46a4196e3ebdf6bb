// Starts the simulator's page. Its address holds the run: `#lesson=NAME` or `#run=SCRIPT`, and the
// event in `at`.

import { App, showError } from "./app.js";
import { drawingOf, exportRun } from "./export.js";
import { Run } from "./run.js";
import { setupDialog } from "./setup.js";
import { byId, element, loadStyle, setText } from "/page/dom.js";
import { fetchJson, onLocked, postJson } from "/page/http.js";

/** Browsers limit how often a page may change its address. */
const ADDRESS_DELAY_MS = 300;

const encode = (text) =>
  encodeURIComponent(text).replaceAll("%20", "+").replaceAll("%3D", "=").replaceAll("%3B", ";");

class Page {
  constructor(simulation, module) {
    this.simulation = simulation;
    this.app = new App(simulation, module, (isBeforeAction) => this.onMove(isBeforeAction));
    const option = (it, at) =>
      element("option", { value: it.name }, `Lesson ${at + 1}: ${it.title}`);
    byId("lesson").append(
      element("option", { value: "" }, "Your own run"),
      ...simulation.lessons.map(option),
    );
    byId("lesson").onchange = ({ target }) => {
      target.blur();
      this.visit(target.value ? `lesson=${target.value}` : "run=setup");
    };
    setupDialog(this.app, (script) => this.visit(`run=${encode(script)}`));
    byId("export").onclick = () => exportRun(this.app).catch(showError);
    byId("share").onclick = () => this.copyLink().catch(showError);
    window.addEventListener("hashchange", () => this.load());
    this.load();
  }

  visit(fragment) {
    history.pushState(null, "", `#${fragment}`);
    this.load();
  }

  /** Opens the run that the address names. */
  async load() {
    const { simulation, app } = this;
    const wanted = new URLSearchParams(location.hash.slice(1));
    const lesson = simulation.lessons.find((it) => it.name === wanted.get("lesson"));
    const script = (wanted.get("run") || "setup").split(/[;\n]/).map((it) => it.trim());
    const commands = lesson ? lesson.chapters.flatMap((it) => it.commands) : script.filter(Boolean);
    const record = (text, from, to) =>
      postJson(`/simulations/${simulation.system}`, { script: text, from, to });
    const run = (this.loading = new Run(commands, record));
    clearTimeout(this.addressTimer);
    app.player.pause();
    document.body.dataset.loading = "";
    try {
      if (wanted.has("lesson") && !lesson)
        throw new Error(`There is no lesson ${wanted.get("lesson")}. Choose one from the list.`);
      // A counterexample opens at its violation.
      const at =
        wanted.get("at") === "end"
          ? Infinity
          : Math.max(0, Math.floor(Number(wanted.get("at"))) || 0);
      const hasLesson = () => !lesson || run.events.at(-1).command >= commands.length;
      await run.loadUntil(() => this.loading !== run || (at <= run.last && hasLesson()));
      if (this.loading !== run) return;
      app.selection = null;
      app.open(run, at, lesson);
    } catch (error) {
      if (this.loading === run) showError(error);
    }
    if (this.loading === run) delete document.body.dataset.loading;
  }

  get fragment() {
    const { lesson, player } = this.app;
    const run = lesson ? `lesson=${lesson.name}` : `run=${encode(player.run.script)}`;
    return `#${run}&at=${player.index}`;
  }

  onMove(isBeforeAction) {
    clearTimeout(this.addressTimer);
    if ("loading" in document.body.dataset) return;
    if (isBeforeAction) {
      // The browser's Back button undoes an action.
      history.replaceState(null, "", this.fragment);
      return history.pushState(null, "", this.fragment);
    }
    const lesson = this.app.lesson?.name ?? "";
    if (this.lesson !== lesson) byId("lesson").value = this.lesson = lesson;
    this.addressTimer = setTimeout(
      () => history.replaceState(null, "", this.fragment),
      ADDRESS_DELAY_MS,
    );
  }

  async copyLink() {
    history.replaceState(null, "", this.fragment);
    if (!navigator.clipboard) throw new Error("Copy the link from the address bar.");
    await navigator.clipboard.writeText(location.href);
    setText(byId("share"), "Copied");
    setTimeout(() => setText(byId("share"), "Copy link"), 1500);
  }
}

async function start() {
  onLocked(() =>
    byId("error").after(
      element(
        "p",
        element("a", { href: "/" }, "Log in to the console, and then open this link again."),
      ),
    ),
  );
  const simulations = await fetchJson("/simulations");
  const simulation = simulations.find((it) => location.pathname === `/simulate/${it.system}`);
  byId("system").append(
    ...simulations.map((it) => element("option", { value: it.system }, it.title)),
  );
  byId("system").value = simulation?.system ?? "";
  byId("system").onchange = ({ target }) => location.assign(`/simulate/${target.value}`);
  if (!simulation)
    throw new Error("The simulator does not have this system. Choose one from the list.");
  const { script, style } = drawingOf(simulation);
  const [drawing] = await Promise.all([import(script), style && loadStyle(style)]);
  return new Page(simulation, drawing);
}

start().catch(showError);
