// Plays a run. This is shared by the served page, exported HTML files and recorded runs.

import { Controls } from "./controls.js";
import { Diagram } from "./diagram.js";
import { Picture } from "./drawing.js";
import { Inspector } from "./inspector.js";
import { asAttempt, chaptersOf } from "./lesson.js";
import { Narration, narrated } from "./narration.js";
import { Parts } from "./parts.js";
import { Details, describe } from "./plain.js";
import { Player } from "./player.js";
import { Run } from "./run.js";
import { describeVersion, readSetup } from "./setup.js";
import { byId, set, setText } from "/page/dom.js";

export class App {
  /** `exports` is the system's stage.js module. `onMove(isNewRun)` is called after each change. */
  constructor(simulation, exports, onMove = (_isNewRun) => {}) {
    const module = { describe, Details, Diagram, ...exports };
    this.simulation = simulation;
    this.onMove = onMove;
    this.selection = null;
    this.lesson = null;
    this.chapters = [];
    /** After an action has changed a lesson's run: the `lesson`, and the `chapter` to return to. */
    this.detour = null;
    this.runNumber = 0;
    this.isDue = false;
    this.actions = Promise.resolve();
    setText(byId("title"), simulation.title);
    document.title = `${simulation.title} · Ensemble simulator`;
    this.player = new Player(() => this.draw(), showError);
    this.drawing = new Picture(this, byId("stage-frame"), module, "picture");
    this.details = new module.Details(this);
    byId("details").append(this.details.element);
    this.diagram = new module.Diagram(this, byId("diagram"));
    const others = [
      new Inspector(this, byId("inspector")),
      new Narration(this),
      new Controls(this),
    ];
    this.parts = new Parts(this);
    this.views = [this.parts, this.drawing, this.details, this.diagram, ...others];
    window.addEventListener("resize", () => this.draw());
  }

  /**
   * Shows a run at an event, or by default at its first chapter. A lesson's events must already be
   * loaded. `lesson.part` is this run's index in `lesson.runs`. The lesson's `next`, `back` and
   * `solution` are links to other runs, each with a `label` and a `visit` function.
   */
  open(run, index, lesson = null, detour = null) {
    this.setup = readSetup(this.simulation, run.commands[0]);
    const version = describeVersion(this.simulation, this.setup);
    setText(byId("version"), version).hidden = version === "";
    const bug = this.simulation.bugs.find((known) => known.name === this.setup.bug);
    set(setText(byId("bug"), `Bug: ${bug?.name}`), { hidden: !bug, title: bug?.about });
    byId("show-bug").hidden = !bug || run.violation !== null || lesson !== null;
    this.lesson = lesson;
    this.detour = detour;
    this.chapters = lesson ? chaptersOf(lesson, run) : [];
    this.runNumber += 1;
    showError(null);
    this.player.open(run, index ?? this.chapters[0]?.start ?? 0);
  }

  /** Shows an exported run. */
  replay({ commands, events, code, violation, lesson }) {
    document.body.dataset.exported = "";
    const run = new Run(commands, null);
    const end = "The exported run ends here";
    run.append({ events, code, violation, end });
    this.open(run, null, lesson);
  }

  /** The chapter that has events left to play, or else the last one. */
  get chapter() {
    const { index } = this.player;
    // Chapters without events begin at the same event, so the reader chooses among them.
    if (this.chapters.includes(this.turnedTo) && this.turnedTo.start === index)
      return this.turnedTo;
    return (
      this.chapters.find((chapter) => index < chapter.end || index === chapter.start) ??
      this.chapters.at(-1)
    );
  }

  /** Whether the reader's run violates the challenge's invariant, and the page is at that event. */
  get isSolved() {
    const { goal } = this.lesson ?? {};
    return Boolean(goal) && this.player.isAtEnd && this.player.run.violation?.invariant === goal;
  }

  /** Whether the reader has reached the end of a lesson. */
  get isFinished() {
    const { lesson, chapter, chapters } = this;
    if (!chapter || lesson.part < lesson.runs.length - 1) return false;
    if (chapters.some((each) => each.goal)) return this.isSolved;
    return chapter === chapters.at(-1) && chapter.end <= this.player.index;
  }

  /** The last event of the lesson, or the last one that is loaded. */
  get lastIndex() {
    return (this.lesson?.goal ? null : this.chapters.at(-1)?.end) ?? this.player.run.last;
  }

  get isAtRoutineStep() {
    return this.steppedTo === this.player.index && !this.player.isPlaying;
  }

  step(direction, withRoutine) {
    this.player.step(direction, withRoutine || undefined);
    this.steppedTo = this.player.index;
  }

  togglePlaying() {
    const { player, chapter } = this;
    if (player.isPlaying) player.pause();
    else player.play(chapter && player.index < chapter.end ? chapter.end : Infinity);
  }

  turnTo(chapter) {
    this.turnedTo = chapter;
    this.player.seek(chapter.start);
  }

  turnChapter(direction) {
    const { chapter, chapters, lesson, player } = this;
    if (!chapter) return;
    const isWithin = direction < 0 && chapter.start < player.index;
    const target = isWithin ? chapter : chapters[chapters.indexOf(chapter) + direction];
    if (target) {
      this.turnTo(target);
    } else if (direction > 0 && player.index < chapter.end) {
      player.seek(chapter.end);
    } else if (direction > 0) {
      lesson.next?.visit();
    } else if (lesson.back) {
      lesson.back.visit();
    } else {
      player.seek(0);
    }
  }

  /**
   * Selects {node}, {message}, {code} or nothing. With `isAdded`, the node is added to or removed
   * from the current selection.
   */
  select(target, isAdded = false) {
    const others = isAdded ? (this.selection?.nodes ?? []) : [];
    const nodes = others.includes(target?.node)
      ? others.filter((name) => name !== target.node)
      : [...others, target?.node];
    this.selection = target?.node ? (nodes.length > 0 ? { nodes } : null) : target;
    if (target?.message) this.player.pause();
    this.draw();
  }

  /**
   * Continues the run from the current moment with a command, discarding the events that came after
   * it. The page also advances through the `following` commands.
   */
  act(command, ...following) {
    // Each action waits until the previous one has loaded its run.
    this.actions = this.actions.then(() => this.branch(command, following));
  }

  async branch(command, following) {
    const { player } = this;
    if (player.isAtEnd && player.run.violation) {
      return showError(new Error("The run ended with a violation. Step back to change it."));
    }
    const { isPlaying } = player;
    player.pause();
    const run = player.run.branch(player.index, player.time, command);
    const position = run.commands.length - 1;
    run.commands.push(...following);
    try {
      await run.loadScript();
      const action = run.events.findIndex((event) => event.command === position);
      if (action < 0) throw new Error(`${run.end}.`);
      const last = run.events.findLastIndex((event) => event.command < run.commands.length);
      const index = following.length > 0 ? last : action;
      this.onMove(true);
      const { lesson, chapter } = this;
      if (lesson?.goal) this.open(run, index, asAttempt(lesson));
      else this.open(run, index, null, chapter ? { lesson, chapter } : this.detour);
      if (isPlaying) player.play();
    } catch (error) {
      showError(error);
    }
  }

  /** Schedules a single redraw for when the current task has made all of its changes. */
  draw() {
    if (this.isDue || !this.player.run) return;
    this.isDue = true;
    queueMicrotask(() => {
      this.isDue = false;
      // On a phone, the inspector would hide the news that the challenge is solved.
      if (this.isSolved && !this.wasSolved) this.selection = null;
      this.wasSolved = this.isSolved;
      this.scene = this.describeScene();
      this.drawing.layOut(this.scene);
      for (const view of this.views) view.update(this.scene);
      this.onMove(false);
    });
  }

  /**
   * What is drawn: the picture's moment (see drawing.js); the `selection`; the `narrated` event,
   * which is the last one that is not routine; and whether the page `shows(part)`.
   */
  describeScene() {
    return {
      ...this.drawing.describe(this.player, this.setup),
      runNumber: this.runNumber,
      narrated: narrated(this),
      selection: this.selection,
      shows: (part) => this.parts.shows(part),
    };
  }
}

/** Shows an error, or none. */
export function showError(error) {
  setText(byId("error"), error?.message ?? "").hidden = !error;
}
