// Lists node events, their causes, and the commands that users have run. Clicking an event moves
// playback to that moment.

import { element, icon, memo, patch, set } from "/page/dom.js";
import { clock } from "/page/format.js";

const isCommand = (item) => item.node === undefined || item.node === item.system;
const identity = (command) => `${command.started} ${command.text}`;

export class Feed {
  constructor(app, { heading = "Events", max = 200, id = "feed", newestLast = false } = {}) {
    this.app = app;
    this.max = max;
    this.newestLast = newestLast;
    /** Ordered from oldest to newest. */
    this.items = [];
    this.list = element("ol.events", { id, tabindex: 0, "aria-label": heading });
    this.empty = element("p.soft", "Nothing has happened yet.");
    const step = (name, label, by) =>
      element(
        "button.quiet",
        { "data-step": name, "aria-label": label, title: label, onclick: () => this.step(by) },
        icon(name),
      );
    this.previous = step("previous", "Previous event", -1);
    this.next = step("next", "Next event", 1);
    this.live = element("button.link", { onclick: () => app.history.goLive() }, "Go live");
    this.element = element(
      "section.box.feed-section",
      { "aria-label": heading },
      element("div.row", element("h2", heading), this.live, this.previous, this.next),
      this.empty,
      this.list,
    );
  }

  /** The index of the event that the page shows, or the number of events while it is live. */
  get position() {
    const { history } = this.app;
    if (this.app.live) return this.items.length;
    const clicked = this.items.indexOf(history.event);
    return clicked >= 0 ? clicked : this.items.findLastIndex((item) => item.started <= history.at);
  }

  step(by) {
    const item = this.items[this.position + by];
    if (item) this.show(item);
    else if (by > 0 && !this.app.history.file) this.app.history.goLive();
  }

  show(item) {
    this.app.history.seekEvent(item);
    const index = this.items.indexOf(item);
    const rows = [...this.list.children];
    rows.at(this.newestLast ? index : -1 - index).scrollIntoView({ block: "nearest" });
  }

  /** Shows the events for `scope`, which is a system, a node key, or "" for everything. */
  update(scope = "") {
    const { events, actions, nodes } = this.app.history.latest;
    const isChanged =
      events !== this.events ||
      actions !== this.actions ||
      scope !== this.scope ||
      nodes.size !== this.nodeCount;
    if (isChanged) {
      this.nodeCount = nodes.size;
      this.events = events;
      this.actions = actions;
      this.scope = scope;
      // When a command finishes, its result replaces the event for its start.
      const ended = new Set(actions.map(identity));
      this.items = [
        ...actions,
        ...events.filter((event) => !isCommand(event) || !ended.has(identity(event))),
      ]
        .filter((item) => ["", item.system, item.node].includes(scope))
        .sort((a, b) => a.started - b.started || b.isCause - a.isCause)
        .slice(-this.max);
      this.empty.hidden = this.items.length > 0;
    }
    const { position } = this;
    // The end of a replay shows the newest events again.
    if (this.app.live && !this.live.hidden) this.list.scrollTop = 0;
    this.live.hidden = this.app.live;
    set(this.previous, { "aria-disabled": position <= 0 ? "true" : null });
    set(this.next, { "aria-disabled": this.app.live ? "true" : null });
    if (!isChanged && position === this.marked) return;
    this.marked = position;
    const rows = this.items.map((item, index) => {
      const text = describe(item, nodes);
      const order = Math.sign(index - position);
      return memo(item, [text, order], () => row(item, text, order, () => this.show(item)));
    });
    patch(this.list, this.newestLast ? rows : rows.reverse());
  }
}

/** An item's text, with peers such as "ADDRESS (id 2)" or "l2" replaced by their service names. */
function describe(item, nodes) {
  if (isCommand(item)) return item.text;
  return item.text.replace(
    /(?<!\S)(?:\S+:\d+ \(id (\d+)\)|[a-z]\d+\b)/g,
    (peer, id) => nodes.get(`${item.system}/${id ?? peer}`)?.service ?? peer,
  );
}

/** `order` is negative for an item before the one that is shown, and positive for one after it. */
function row(item, text, order, onclick) {
  const href = item.traceId && `#/traces/${encodeURIComponent(item.traceId)}`;
  return element(
    "li",
    { "data-kind": kindOf(item), "aria-current": order === 0 && "time", "data-future": order > 0 },
    // Keyboard users reach events with the Previous and Next buttons instead.
    element(
      "button",
      { tabindex: -1, onclick },
      element("time.numbers.soft", clock(item.started, true)),
      element(
        "span",
        element("b", isCommand(item) ? "User: " : `${item.service} `),
        element("span.words", text),
        item.problem ? ` (${item.problem})` : "",
      ),
    ),
    href ? element("a", { href }, "trace") : null,
  );
}

function kindOf(item) {
  if (isCommand(item)) return item.problem === "failed" ? "action-failed" : "action";
  return item.isCause ? "cause" : "event";
}
