// The Lessons tab, which shows the simulator's path through the course.

import { element, patch } from "/page/dom.js";
import { showContents } from "/simulator/contents.js";
import { listSimulations } from "/simulator/source.js";

const NOTE = "A console image has only its own systems' lessons. “ensemble simulate” has them all.";

export class LessonsView {
  element = element("section.view", element("p.soft", "Loading…"));
  loading = null;

  update(app) {
    // The definitions arrive after the login, if there is one.
    if (app.definitions.size > 0) this.loading ??= this.load(app);
  }

  async load(app) {
    const onRetry = (error) => patch(this.element, element("p.error", error.message));
    const simulations = await app.history.stream.retry(listSimulations, onRetry);
    await showContents(this.element, simulations, !app.state.supervised && NOTE).catch(onRetry);
  }
}
