// The guarantees of the systems: whether the observations agree with them, and the evidence.

import { Keyed, element, icon, lead, page, setText, set } from "/page/dom.js";
import { age, clock, some, title } from "/page/format.js";
import { systems } from "/page/state.js";

const STATES = {
  passed: ["check", "Passed"],
  failed: ["cross", "Failed"],
  inconclusive: ["dots", "Inconclusive"],
};

/** The guarantees for which `wanted` is true: failed ones, those of running systems, the rest. */
export class Guarantees {
  constructor(id = "system-guarantees") {
    this.element = element("ul.guarantees", { id });
    this.rows = new Keyed(this.element, (key) => make(key), draw).inOrder();
  }

  update(app, wanted = (_guarantee) => true) {
    const all = [...app.state.guarantees.values()].filter(wanted);
    const running = new Set(systems(app.state));
    const weight = (each) => (each.passed === false ? 0 : running.has(each.system) ? 1 : 2);
    all.sort(
      (a, b) => weight(a) - weight(b) || (a.system < b.system ? -1 : a.system > b.system ? 1 : 0),
    );
    this.rows.show(
      all.map((each) => [each.id, { each, now: app.now, runs: running.has(each.system) }]),
    );
  }
}

/** The page with the guarantees of all systems. */
export class GuaranteesView {
  constructor() {
    this.guarantees = new Guarantees("guarantees");
    this.element = page(
      "Guarantees",
      lead(
        "What each system guarantees, checked against everything that the console observes. ",
        "A failed check stays failed and shows the evidence.",
      ),
      this.guarantees.element,
    );
  }

  update(app) {
    this.guarantees.update(app);
  }
}

function make(key) {
  const parts = {
    state: element("span.guarantee-state"),
    title: element("h2"),
    system: element("span.tag"),
    checked: element("p.soft.numbers"),
    evidence: element("ol.evidence"),
  };
  const node = element(
    "li",
    { "data-guarantee": key },
    parts.state,
    element("div", element("div.row", parts.title, parts.system), parts.checked, parts.evidence),
  );
  return { node, ...parts };
}

function draw(row, { each, now, runs }) {
  const state = each.passed === null ? "inconclusive" : each.passed ? "passed" : "failed";
  const since =
    each.passed === false
      ? `since ${clock(each.since)}, ${age(now - each.since)} ago`
      : `checked for ${age(now - each.since)}`;
  setText(
    row.checked,
    !runs && each.passed !== false
      ? "Not checked now: the system is not running"
      : `${STATES[state][1]} · ${some(each.checked, "observation")}${each.since > 0 ? ` · ${since}` : ""}`,
  );
  if (row.shown === each) return;
  row.shown = each;
  set(row.node, { "data-state": state });
  row.state.replaceChildren(icon(STATES[state][0], "1.2em"));
  setText(row.title, each.title);
  setText(row.system, title(each.system));
  row.evidence.replaceChildren(...each.evidence.map((line) => element("li", line)));
  row.evidence.hidden = each.evidence.length === 0;
}
