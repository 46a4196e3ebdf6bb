// Shows the page's text: the current lesson chapter, the description of the current event, and the
// status of the invariants.

import { milliseconds } from "./inspector.js";
import { countChapters } from "./lesson.js";
import { byId, element, memo, patch, set, setText } from "/page/dom.js";

const RECENT_LIMIT = 12;
/** How far back the page looks for an event that is not routine. */
const SEARCH_LIMIT = 5000;

/** Returns the event to describe, and the indexes of the earlier events to list below it. */
export function narrated({ player, isAtRoutineStep }) {
  const { run, index } = player;
  const shown = [];
  const first = Math.max(0, index - SEARCH_LIMIT);
  for (let at = index; at >= first && shown.length <= RECENT_LIMIT; at -= 1) {
    const isWanted = player.showsRoutine || !run.events[at].is_routine;
    // A routine event is only described if the user has stepped to it.
    if (isWanted || (at === index && isAtRoutineStep)) shown.push(at);
  }
  return { event: run.events[shown[0] ?? index], earlier: shown.slice(1) };
}

/** What the page says about a prediction, after the run has shown the answer. */
function verdictOn({ choices, chosen }) {
  const right = choices.find((choice) => choice.is_right);
  if (!chosen || !right) return null;
  const text = chosen.is_right
    ? "✓ Correct."
    : `✗ Not quite. You chose “${chosen.text}”, but the answer is “${right.text}”.`;
  return element("p#verdict", { "data-state": chosen.is_right ? "passed" : "failed" }, text);
}

function titleOf(lesson, chapter) {
  const number = countChapters(lesson.runs.slice(0, lesson.part)) + chapter.index + 1;
  const total = countChapters(lesson.runs);
  return total > 1 ? `${number} of ${total} · ${lesson.title}` : lesson.title;
}

function describeViolation({ invariant, reason, assumption }) {
  const violated = `Violated: ${invariant}. ${reason}.`;
  if (!assumption) return `${violated} These events led to it:`;
  return `${violated} Broken assumption: ${assumption}. These events led to the violation:`;
}

/** Text that stays hidden until the reader opens it. It then stays open as long as `key` does. */
const disclosure = (key, label, content) =>
  element("details", { "data-key": key }, element("summary", label), content);

/** Hides the text of a chapter if it belongs to an exercise's solution. */
function hideSolution(lesson, chapter, content) {
  if (!chapter.isSolution) return content;
  return [
    element("p.soft", "The run shows the answer. You can play it before you read the solution."),
    disclosure(lesson.title, "Show the solution", content),
  ];
}

/** A challenge's explanation is about our solution, so it may be false for the reader's run. */
function describeSuccess({ title, explanation }, { invariant, reason, assumption }) {
  const solved = `✓ Solved: your run violates ${invariant}. ${reason}.`;
  const verdict = element("p#verdict", { "data-state": "passed" }, solved);
  const ours = explanation.map((text) => element("p", text));
  const broken = assumption && element("p", `${assumption}.`);
  if (ours.length === 0) return [verdict, broken];
  if (broken) return [verdict, broken, disclosure(title, "What happens in our solution", ours)];
  const introduction = "Here is what happens in our solution, which may differ from yours.";
  return [verdict, element("p.soft", introduction), ours];
}

export class Narration {
  constructor(app) {
    this.app = app;
    byId("chapter-play").onclick = () =>
      app.chapter.end <= app.player.index ? app.turnChapter(1) : app.togglePlaying();
    byId("chapter-solution").onclick = () => app.lesson.solution.visit();
    byId("show-code").onclick = () => app.select(app.selection?.code ? null : { code: true });
    byId("chapter-back").onclick = () => app.turnChapter(-1);
    byId("chapter-skip").onclick = () => app.turnChapter(1);
    const terms = app.simulation.invariants.map(([name, text]) => [
      element("dt", name),
      element("dd", text),
    ]);
    byId("invariants").lastElementChild.append(...terms.flat());
  }

  update(scene) {
    const { run } = scene;
    const { player } = this.app;
    const violation = run.violationAt(scene.index);
    const { event, earlier } = scene.narrated;
    set(byId("sentence"), { "aria-live": player.isPlaying ? "off" : "polite" });
    setText(byId("sentence"), `${event.text}.`);
    setText(byId("rule-text"), `${event.rule?.text}.`);
    byId("rule").hidden = !event.rule || violation !== null;
    setText(byId("bug-step"), `Bug: ${event.bug}.`).hidden = !event.bug;
    const end = violation ? describeViolation(violation) : `${run.end}.`;
    // A lesson's narration continues after the nodes have fallen idle.
    const isNarrated = this.app.lesson && !this.app.lesson.goal && violation === null;
    set(setText(byId("end"), end), {
      "data-violated": violation !== null,
      hidden: !violation && (!player.isAtEnd || isNarrated),
    });
    const causes = violation?.causes ?? violation?.marked ?? [];
    const listed = causes.length > 0 ? causes : earlier;
    const row = (index) => {
      const isMarked = violation !== null && run.marked.has(index);
      return memo(index, [run, isMarked], () => this.drawEvent(run.events[index], index, isMarked));
    };
    patch(byId("recent"), listed.map(row));
    const summary = byId("invariants").firstElementChild;
    set(summary, { "data-state": violation ? "failed" : "passed" });
    const holds = `${this.app.simulation.invariants.length} invariants hold`;
    setText(summary, violation ? "Invariant violated" : holds);
    this.updateChapter();
  }

  drawEvent({ at, text, bug }, index, isMarked) {
    const button = element(
      "button",
      { "data-marked": isMarked, onclick: () => this.app.player.seek(index) },
      element("time", milliseconds(at)),
      element("span", bug ? `${text}. Bug: ${bug}.` : `${text}.`),
    );
    return element("li", button);
  }

  /** Records the reader's prediction, and plays the chapter. */
  choose(index) {
    const { chapter, player } = this.app;
    chapter.chosen = chapter.choices[index];
    // The chosen button is about to disappear, so the focus needs somewhere to go.
    byId("chapter-play").focus();
    player.play(chapter.end);
  }

  /** The text of a chapter: the verdict on the last prediction, the narration, and the choices. */
  describeChapter(chapter, isSolved) {
    const { app } = this;
    if (isSolved) return describeSuccess(app.lesson, app.player.run.violation);
    const before = app.chapters[app.chapters.indexOf(chapter) - 1];
    const last = chapter.paragraphs.length - 1;
    const paragraph = (text, at) =>
      element("p", { "data-question": chapter.isQuestion && at === last }, text);
    const button = (choice, index) => {
      const state = { "aria-pressed": String(chapter.chosen === choice) };
      return element("button.choice", { ...state, onclick: () => this.choose(index) }, choice.text);
    };
    const paragraphs = chapter.paragraphs.map(paragraph);
    const question = [
      chapter.isQuestion && paragraphs.pop(),
      chapter.choices.length > 0 && element("div#choices", chapter.choices.map(button)),
      chapter.goal && element("p", { "data-question": true }, `Goal: violate ${chapter.goal}.`),
    ];
    return hideSolution(app.lesson, chapter, [
      before && verdictOn(before),
      paragraphs,
      question.some(Boolean) && element("div#question", question),
    ]);
  }

  /** Keeps the narration of the chapter that the reader has left, without its choices. */
  updateDetour({ lesson, chapter }) {
    setText(byId("chapter-title"), titleOf(lesson, chapter));
    const note = element("p#detour", "You have changed the run, so it may differ from the lesson.");
    const paragraphs = chapter.paragraphs.map((text) => element("p.soft", text));
    patch(byId("chapter-text"), note, hideSolution(lesson, chapter, paragraphs));
    for (const name of ["back", "skip", "solution", "play"]) byId(`chapter-${name}`).hidden = true;
  }

  updateChapter() {
    const { lesson, detour, chapters, chapter, player, isSolved } = this.app;
    byId("chapter").hidden = !chapter && !detour;
    byId("chapter-return").hidden = !detour;
    if (detour) this.updateDetour(detour);
    if (!chapter) return;
    setText(byId("chapter-title"), titleOf(lesson, chapter));
    patch(byId("chapter-text"), this.describeChapter(chapter, isSolved));
    if (this.chapter !== chapter || this.isSolved !== isSolved) byId("chapter-text").scrollTop = 0;
    this.chapter = chapter;
    this.isSolved = isSolved;
    byId("chapter-solution").hidden = !lesson.goal || !chapter.goal;
    const isOver = chapter.end <= player.index;
    const label =
      chapter.isQuestion && player.index === chapter.start ? "Predict, then play" : "Play";
    const next = chapter === chapters.at(-1) ? lesson.next?.label : "Next";
    const action = isOver ? next : player.isPlaying ? "Pause" : label;
    setText(byId("chapter-play"), action ?? "").hidden = !action;
    byId("chapter-play").classList.toggle("primary", !lesson.goal || isSolved);
    byId("chapter-skip").hidden = isOver;
    byId("chapter-back").hidden =
      chapter.index === 0 && player.index <= chapter.start && !lesson.back;
  }
}
