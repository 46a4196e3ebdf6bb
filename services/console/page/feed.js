// Lists the events of nodes and the actions of all users, newest first unless shown beside a log.

import { Keyed, element } from "./dom.js";
import { clock, title } from "./format.js";

/** A list of events; `wanted` selects nodes and systems. */
export class Feed {
  constructor({
    heading = "Events",
    empty = "Nothing yet.",
    max = 12,
    id = "feed",
    newestLast = false,
  } = {}) {
    Object.assign(this, { max, newestLast });
    this.list = element("ol.feed", { id });
    this.empty = element("p.soft", empty);
    this.element = element(
      "section.feed-section",
      { "aria-label": heading },
      element("h3", heading),
      this.empty,
      this.list,
    );
    this.keyed = new Keyed(this.list, row).inOrder();
  }

  update(state, wanted = () => true) {
    if (state.events === this.events && state.actions === this.actions && wanted.id === this.wanted)
      return;
    Object.assign(this, { events: state.events, actions: state.actions, wanted: wanted.id });
    const all = [
      ...state.events.filter((event) => wanted(event.node, event.node.split("/")[0])),
      ...state.actions.filter((action) => wanted(null, action.system)),
    ]
      .reverse()
      .sort((a, b) => b.at - a.at)
      .slice(0, this.max);
    if (this.newestLast) all.reverse();
    this.empty.hidden = all.length > 0;
    this.keyed.show(all.map((item) => [item, item]));
  }
}

function row(item) {
  const time = element("time.numbers.soft", clock(item.at));
  if (item.system === undefined) {
    const [system, ...name] = item.node.split("/");
    return element(
      "li",
      { "data-kind": "event" },
      time,
      element("span", element("b", `${title(system)} ${name.join("/")} `), item.text),
    );
  }
  return element(
    "li",
    { "data-kind": item.ok ? "action" : "action-failed" },
    time,
    element(
      "span",
      element("b", "A user: "),
      item.text,
      item.ok ? "" : " (failed)",
      item.traceId
        ? [" ", element("a", { href: `#/traces/${encodeURIComponent(item.traceId)}` }, "trace")]
        : null,
    ),
  );
}
