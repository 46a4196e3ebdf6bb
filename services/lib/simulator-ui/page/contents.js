// Shows the course's path, with a card for each topic. The console, `ensemble simulate` and the
// static site all use it.

import { groupsOf } from "./lesson.js";
import { returnToLink } from "./origin.js";
import { preview } from "./preview.js";
import { finished } from "./progress.js";
import { chapterOf, pageOf } from "./source.js";
import { element, icon, loadStyle } from "/page/dom.js";

const ABOUT =
  "A lesson steps through a simulated run in a few minutes, and asks you to predict what happens " +
  "next. No topic relies on a later one.";

/** The addresses of a topic's lessons, and the reader's progress in them. */
class Topic {
  constructor(simulation) {
    this.simulation = simulation;
    this.page = import.meta.resolve(`../simulate/${pageOf(simulation.system)}`);
    this.finished = finished();
  }

  isFinished = ({ name }) => this.finished.has(`${this.simulation.system}/${name}`);

  addressOf = ({ name }) => `${this.page}#lesson=${name}`;

  drawList(lessons) {
    const item = (lesson) => {
      const isFinished = this.isFinished(lesson);
      const link = element(
        "a",
        { href: this.addressOf(lesson), "data-finished": isFinished },
        element("span.topic-mark", isFinished && icon("check")),
        lesson.title,
        isFinished && element("span.unseen", " (finished)"),
      );
      return element("li", link);
    };
    return element("ol", lessons.map(item));
  }

  drawFold(label, lessons) {
    if (lessons.length === 0) return null;
    const done = lessons.filter(this.isFinished).length;
    const count = done > 0 ? `${done} of ${lessons.length} finished` : lessons.length;
    return element("details", element("summary", `${label} (${count})`), this.drawList(lessons));
  }

  drawProgress(lessons) {
    const done = lessons.filter(this.isFinished).length;
    const next = lessons.find((lesson) => !this.isFinished(lesson));
    const bar = { value: done, max: lessons.length, "aria-label": "Finished lessons" };
    return element(
      "div.topic-progress",
      element("label", `${done} of ${lessons.length} finished`, element("progress", bar)),
      next && element("a.button", { href: this.addressOf(next) }, done > 0 ? "Continue" : "Start"),
    );
  }

  draw(number) {
    const { system, title, chapter } = this.simulation;
    const { lesson: lessons, addition, exercise } = groupsOf(this.simulation);
    const heading = element(
      "div",
      element("h2", element("span.topic-number", `${number} `), chapter?.title ?? title),
      chapter && element("p.topic-teaches", chapter.teaches),
    );
    const links = element(
      "p.topic-links",
      chapter && element("a", { href: chapterOf(system) }, "Read the chapter"),
      element("a", { href: this.page }, "Start your own run"),
    );
    const text = element(
      "div.topic-text",
      element("div.topic-head", heading, lessons.length > 0 && this.drawProgress(lessons)),
      this.drawList(lessons),
      element(
        "div.topic-more",
        this.drawFold("Additions", addition),
        this.drawFold("Exercises", exercise),
        links,
      ),
    );
    return element(
      "section.course-topic",
      { "data-topic": system },
      preview(this.simulation),
      text,
    );
  }
}

/** Fills an element with the path, followed by a `note` if there is one. */
export async function showContents(target, simulations, note = null) {
  await loadStyle(import.meta.resolve("./contents.css"));
  const cards = simulations.map((simulation, at) => new Topic(simulation).draw(at + 1));
  const heading = element("div", element("h1#view-title", "Lessons"), element("p.soft", ABOUT));
  target.replaceChildren(element("div.contents", heading, cards, note && element("p.soft", note)));
  returnToLink(target);
  // The browser's Back button may restore the page with the progress from before a lesson.
  window.addEventListener("pageshow", (event) => event.persisted && location.reload());
}
