// Decides which parts of the page are shown. A lesson can hide the parts that it has not introduced
// yet, and a phone has room for only one picture. `services/lib/simulator/src/lesson.rs` names the
// parts and the pictures, and an element names its part in `data-part`. The reader can choose to
// see everything, and to enlarge the text.

import { isExercise } from "./lesson.js";
import { byId, set, setText } from "/page/dom.js";

const EVERYTHING_KEY = "ensemble.show-everything";
const LARGE_TEXT_KEY = "ensemble.large-text";
/** A reader who changes a lesson's run needs these parts to see what happens next. */
const DETOUR_PARTS = new Set(["events", "playback"]);

function recallChoice(key) {
  try {
    return localStorage.getItem(key) === "true";
  } catch {
    // A browser may deny storage to a page that another site embeds.
    return false;
  }
}

function rememberChoice(key, isOn) {
  try {
    localStorage.setItem(key, isOn);
  } catch {
    // The choice then lasts until the page is closed.
  }
}

export class Parts {
  constructor(app) {
    this.app = app;
    this.showsEverything = recallChoice(EVERYTHING_KEY);
    this.hasLargeText = recallChoice(LARGE_TEXT_KEY);
    this.picture = "nodes";
    this.elements = [...document.querySelectorAll("[data-part]")];
    this.tabs = [...byId("pictures").children];
    for (const tab of this.tabs) {
      tab.onclick = () => {
        this.picture = tab.value;
        app.draw();
      };
    }
    byId("show-everything").onclick = () => {
      this.showsEverything = !this.showsEverything;
      rememberChoice(EVERYTHING_KEY, this.showsEverything);
      app.draw();
    };
    byId("large-text").onclick = () => {
      this.hasLargeText = !this.hasLargeText;
      rememberChoice(LARGE_TEXT_KEY, this.hasLargeText);
      app.draw();
    };
  }

  /** The parts that the lesson has revealed so far, or null if it hides none. */
  get revealed() {
    const { chapter, detour } = this.app;
    return (chapter ?? detour?.chapter)?.reveal ?? null;
  }

  shows(part) {
    const { detour, player } = this.app;
    if (this.showsEverything || (this.revealed?.includes(part) ?? true)) return true;
    // A violation is explained among the events.
    if (part === "events" && player.isAtEnd && player.run.violation) return true;
    return detour !== null && DETOUR_PARTS.has(part);
  }

  update() {
    const { chapter, detour, lesson } = this.app;
    for (const element of this.elements) {
      set(element, { "data-unrevealed": !this.shows(element.getAttribute("data-part")) });
    }
    const label = this.showsEverything ? "Show less" : "Show everything";
    setText(byId("show-everything"), label).hidden = this.revealed === null;
    // The reader's choice of a picture lasts until the next chapter.
    if (chapter && chapter !== this.chapter) this.picture = chapter.focus;
    this.chapter = chapter;
    if (!this.shows(this.picture)) this.picture = "nodes";
    for (const tab of this.tabs) set(tab, { "aria-pressed": String(tab.value === this.picture) });
    set(byId("large-text"), { "aria-pressed": String(this.hasLargeText) });
    set(document.body, {
      "data-large-text": this.hasLargeText && Boolean(chapter ?? detour),
      "data-focus": this.picture,
      "data-guided": Boolean(chapter) && !lesson.goal && !isExercise(lesson),
    });
  }
}
