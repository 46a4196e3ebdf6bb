// Starts the simulator page. The URL fragment describes the run:
//
// - `run=SCRIPT`, or `bug=NAME` for a run in which that bug fails.
// - `lesson=NAME`, or `text=LESSON` for a custom lesson. `part` selects one of the lesson's runs.
//   For a challenge, `run` holds the reader's attempt, and `solution` shows the solution instead.
// - `chapter` is the number of a chapter in that run. Together with `run`, it is the chapter that
//   the reader has left by changing the run.
// - `at` is the event to show, and `play` starts the run.

import { App, showError } from "./app.js";
import { showContents } from "./contents.js";
import { editorDialog } from "./editor.js";
import { exportRun, loadDrawing } from "./export.js";
import { asAttempt, chaptersOf, groupsOf, withoutSolution } from "./lesson.js";
import { recallOrigin } from "./origin.js";
import { finish, finished } from "./progress.js";
import { Run } from "./run.js";
import { setupDialog } from "./setup.js";
import { BOOK, ask, chapterOf, listSimulations, pageOf } from "./source.js";
import { byId, element, patch, reduced, set, setText } from "/page/dom.js";
import { onLocked } from "/page/http.js";
import { clamp } from "/page/values.js";

/** Browsers limit how often a page may change its address. */
const ADDRESS_DELAY_MS = 300;

const encode = (text) =>
  encodeURIComponent(text).replaceAll("%20", "+").replaceAll("%3D", "=").replaceAll("%3B", ";");

const commandsOf = (script) =>
  script
    .split(/[;\n]/)
    .map((command) => command.trim())
    .filter(Boolean);

const chapterAddress = ({ lesson, chapter }) => `${lesson.address}&chapter=${chapter.index + 1}`;

const scriptOf = (chapters) => chapters.flatMap((chapter) => chapter.commands).join(";");

class Page {
  /** `following` is the next simulation of the course, if there is one. */
  constructor(simulation, module, following) {
    this.simulation = simulation;
    this.following = following;
    this.ask = (query) => ask(simulation.system, query);
    this.record = (script, from, to) => this.ask({ script, from, to });
    this.app = new App(simulation, module, (isBeforeAction) => this.onMove(isBeforeAction));
    byId("lesson").onchange = ({ target }) => {
      target.blur();
      this.visit(target.value);
    };
    const showBug = (name) => this.visit(`bug=${name}`);
    setupDialog(this.app, (script) => this.visit(`run=${encode(script)}`), showBug);
    const open = (text) => this.visit(`text=${encode(text)}`);
    editorDialog(this.app, (text) => this.checkLesson(text), open);
    byId("show-bug").onclick = () => showBug(this.app.setup.bug);
    byId("export").onclick = () => exportRun(this.app).catch(showError);
    byId("share").onclick = () => this.copyLink().catch(showError);
    byId("chapter-return").onclick = () => this.returnToLesson();
    window.addEventListener("hashchange", () => this.load());
    this.linkToBook();
    this.listLessons();
    this.load();
  }

  linkToBook() {
    const { system, chapter } = this.simulation;
    const link = { href: chapterOf(system), target: "_top" };
    patch(byId("book"), chapter && element("a", link, `Read the chapter “${chapter.title}”`));
  }

  async returnToLesson() {
    await this.visit(chapterAddress(this.app.detour));
    // The button that had the focus has disappeared.
    byId("chapter-play").focus();
  }

  listLessons() {
    const { system, bugs } = this.simulation;
    const { lesson: lessons, addition, exercise } = groupsOf(this.simulation);
    const done = finished();
    const option = ({ name, title }, at) => {
      const mark = done.has(`${system}/${name}`) ? " ✓" : "";
      return element("option", { value: `lesson=${name}` }, `${at + 1}. ${title}${mark}`);
    };
    const group = (label, entries) =>
      entries.length > 0 && element("optgroup", { label }, entries.map(option));
    const bug = (entry) => element("option", { value: `bug=${entry.name}` }, `Bug: ${entry.about}`);
    patch(
      byId("lesson"),
      element("option", { value: "run=setup" }, "Your own run"),
      group("Lessons", lessons),
      group("Additions", addition),
      group("Exercises", exercise),
      element("optgroup", { label: "See an injected bug fail" }, bugs.map(bug)),
    );
    const name = this.app.lesson?.name;
    byId("lesson").value = name ? `lesson=${name}` : "run=setup";
  }

  visit(fragment) {
    history.pushState(null, "", `#${fragment}`);
    return this.load();
  }

  /** Throws if a command, a question or the goal of a lesson is invalid. */
  async checkLesson(text) {
    const { runs } = await this.ask({ lesson: text });
    const invariants = this.simulation.invariants.map(([name]) => name);
    for (const { choices, goal } of runs.flat()) {
      if (choices.length > 0 && !choices.some((choice) => choice.is_right))
        throw new Error(
          `The question with “${choices[0].text}” has no right answer. Mark one with [x].`,
        );
      if (goal !== null && !invariants.includes(goal))
        throw new Error(`“${goal}” is not an invariant. Choose from: ${invariants.join(", ")}.`);
    }
    const load = (chapters) => new Run(commandsOf(scriptOf(chapters)), this.record).loadScript();
    await Promise.all(runs.map(load));
  }

  link(label, fragment) {
    return { label, visit: () => this.visit(fragment) };
  }

  /** One of the simulation's lessons or exercises, with its address and the link to the next one. */
  findLesson(name) {
    const isWanted = (lesson) => lesson.name === name;
    const groups = Object.entries(groupsOf(this.simulation));
    const [kind, lessons] = groups.find(([, group]) => group.some(isWanted)) ?? [];
    if (!kind) throw new Error(`There is no lesson named “${name}”. Choose one from the list.`);
    const at = lessons.findIndex(isWanted);
    const { system, title, lessons: [first] = [] } = this.following ?? {};
    const elsewhere = first ? `${pageOf(system)}#lesson=${first.name}` : "./";
    const label = first ? `Next: ${title}` : "All lessons";
    const next = lessons[at + 1]
      ? this.link(`Next ${kind}`, `lesson=${lessons[at + 1].name}`)
      : { label, visit: () => location.assign(elsewhere) };
    return { ...lessons[at], address: `lesson=${name}`, next };
  }

  /** The run of the lesson that an address names, as `App.open` wants it, or null. */
  async lessonOf(wanted) {
    const text = wanted.get("text");
    if (text === null && !wanted.has("lesson")) return null;
    const whole =
      text === null
        ? this.findLesson(wanted.get("lesson"))
        : { ...(await this.ask({ lesson: text })), address: `text=${encode(text)}` };
    const number = clamp(Math.floor(Number(wanted.get("part"))) || 1, 1, whole.runs.length);
    const addressOf = (part) => (part > 1 ? `${whole.address}&part=${part}` : whole.address);
    const isLast = number === whole.runs.length;
    const lesson = {
      ...whole,
      part: number - 1,
      address: addressOf(number),
      next: isLast ? whole.next : this.link("Next", addressOf(number + 1)),
      back: number > 1 ? this.link("Back", `${addressOf(number - 1)}&at=last`) : null,
      solution: this.link("Solution", `${addressOf(number)}&solution`),
    };
    if (wanted.has("solution")) return { ...lesson, address: `${lesson.address}&solution` };
    return withoutSolution(lesson);
  }

  /** The script that an address names, and its `lesson` or the lesson that it has `left`. */
  async resolve(wanted) {
    const lesson = await this.lessonOf(wanted);
    if (!lesson && wanted.has("bug")) return { script: await this.ask({ bug: wanted.get("bug") }) };
    if (!lesson) return { script: wanted.get("run") || "setup" };
    const script = scriptOf(lesson.runs[lesson.part]);
    if (!wanted.has("run")) return { script, lesson };
    if (!lesson.goal) return { script: wanted.get("run"), left: lesson };
    if (commandsOf(wanted.get("run"))[0] !== commandsOf(script)[0])
      throw new Error("This attempt changes the challenge's setup, so it doesn't count.");
    return { script: wanted.get("run"), lesson: asAttempt(lesson) };
  }

  /** Opens the run that the address names. */
  async load() {
    const { app } = this;
    const wanted = (this.wanted = new URLSearchParams(location.hash.slice(1)));
    const isStale = () => this.wanted !== wanted;
    clearTimeout(this.addressTimer);
    app.player.pause();
    document.body.dataset.loading = wanted.has("bug") ? "Searching for a failing run…" : "Loading…";
    try {
      const { script, lesson = null, left = null } = await this.resolve(wanted);
      const run = new Run(commandsOf(script), this.record);
      // A counterexample opens at its violation.
      const place = wanted.get("at") ?? (wanted.has("bug") ? "end" : null);
      const at = place === "end" ? Infinity : Math.max(0, Math.floor(Number(place)) || 0);
      await run.loadUntil(() => isStale() || (at <= run.last && (!lesson || run.hasScript)));
      if (isStale()) return;
      app.selection = null;
      const index = Number(wanted.get("chapter")) - 1;
      const chapter = left && chaptersOf(left, run)[index];
      app.open(run, place === null ? null : at, lesson, chapter ? { lesson: left, chapter } : null);
      if (app.chapters[index]) app.turnTo(app.chapters[index]);
      if (place === "last") app.player.seek(app.lastIndex);
      if (wanted.has("play") && !reduced()) app.togglePlaying();
    } catch (error) {
      if (!isStale()) showError(error);
    }
    if (!isStale()) delete document.body.dataset.loading;
  }

  get fragment() {
    const { lesson, detour, player } = this.app;
    const address = detour ? chapterAddress(detour) : lesson?.address;
    const run = (!lesson || lesson.isAttempt) && `run=${encode(player.run.script)}`;
    return `#${[address, run, `at=${player.index}`].filter(Boolean).join("&")}`;
  }

  onMove(isBeforeAction) {
    clearTimeout(this.addressTimer);
    if ("loading" in document.body.dataset) return;
    if (isBeforeAction) {
      // The browser's Back button undoes an action.
      history.replaceState(null, "", this.fragment);
      return history.pushState(null, "", this.fragment);
    }
    const { lesson, runNumber, isFinished } = this.app;
    const isNewlyFinished =
      isFinished && lesson.name && finish(`${this.simulation.system}/${lesson.name}`);
    if (isNewlyFinished || this.runNumber !== runNumber) this.listLessons();
    this.runNumber = runNumber;
    const { hash } = location;
    this.addressTimer = setTimeout(() => {
      // A link or the Back button changes the address some time before `hashchange` fires.
      if (location.hash === hash) history.replaceState(null, "", this.fragment);
    }, ADDRESS_DELAY_MS);
  }

  async copyLink() {
    history.replaceState(null, "", this.fragment);
    try {
      await navigator.clipboard.writeText(location.href);
    } catch {
      // The clipboard requires a secure context, and an embedded page also needs permission.
      throw new Error(`Copy this link: ${location.href}`);
    }
    setText(byId("share"), "Copied");
    setTimeout(() => setText(byId("share"), "Copy link"), 1500);
  }
}

async function start() {
  onLocked(() =>
    byId("error").after(
      element(
        "p",
        element("a", { href: "../" }, "Log in to the console, and then open this link again."),
      ),
    ),
  );
  set(document.body, { "data-embedded": window.top !== window });
  const simulations = await listSimulations();
  const name = location.pathname.split("/").at(-1).replace(".html", "");
  if (name === "" || name === "index") {
    const path = element("div");
    const home = BOOK && element("nav.contents", element("a", { href: BOOK }, "← Ensemble"));
    set(document.body, { class: null })
      .querySelector("main")
      .replaceChildren(home ?? "", path);
    for (const part of document.querySelectorAll("header, footer, dialog")) part.remove();
    return showContents(path, simulations);
  }
  byId("home").href = recallOrigin().page ?? "./";
  const at = simulations.findIndex((simulation) => simulation.system === name);
  byId("system").append(
    element("option", { value: "./" }, "All lessons"),
    ...simulations.map((simulation) =>
      element("option", { value: pageOf(simulation.system) }, simulation.title),
    ),
  );
  byId("system").selectedIndex = at < 0 ? -1 : at + 1;
  byId("system").onchange = ({ target }) => location.assign(target.value);
  if (at < 0) throw new Error("This system isn't in the simulator. Choose one from the list.");
  return new Page(simulations[at], await loadDrawing(simulations[at]), simulations[at + 1]);
}

start().catch(showError);
