// Lists the events of nodes, their causes, and the commands of all users. A click on an event moves
// the replay there.

import { Keyed, element, icon, set, setText } from "/page/dom.js";
import { clock } from "/page/format.js";

const isCommand = (item) => item.node === undefined || item.node === item.system;
const identity = (command) => `${command.started} ${command.text}`;

export class Feed {
  constructor(app, { heading = "Events", max = 200, id = "feed", newestLast = false } = {}) {
    this.app = app;
    this.max = max;
    this.newestLast = newestLast;
    /** From the oldest to the newest. */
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
    this.rows = new Keyed(
      this.list,
      (item) => row(item, () => this.show(item)),
      (line, item) =>
        setText(line.querySelector(".words"), describe(item, app.history.latest.nodes)),
    ).inOrder();
  }

  /** The index of the event that the page shows, or the number of events while it is live. */
  get position() {
    const { history } = this.app;
    if (this.app.live) return this.items.length;
    const clicked = this.items.indexOf(history.event);
    return clicked >= 0 ? clicked : this.items.findLastIndex((it) => it.started <= history.at);
  }

  step(by) {
    const item = this.items[this.position + by];
    if (item) this.show(item);
    else if (by > 0 && !this.app.history.file) this.app.history.goLive();
  }

  show(item) {
    this.app.history.seekEvent(item);
    this.rows.elements.get(item)?.scrollIntoView({ block: "nearest" });
  }

  /** Shows the events of a system, of the node with a key, or else all. */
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
      // A command that has ended replaces the event of its start.
      const ended = new Set(actions.map(identity));
      this.items = [
        ...actions,
        ...events.filter((it) => !isCommand(it) || !ended.has(identity(it))),
      ]
        .filter((item) => ["", item.system, item.node].includes(scope))
        .sort((a, b) => a.started - b.started || b.isCause - a.isCause)
        .slice(-this.max);
      this.empty.hidden = this.items.length > 0;
      const listed = this.newestLast ? this.items : this.items.toReversed();
      this.rows.show(listed.map((item) => [item, item]));
    }
    const { position } = this;
    // The end of a replay shows the newest events again.
    if (this.app.live && !this.live.hidden) this.list.scrollTop = 0;
    this.live.hidden = this.app.live;
    set(this.previous, { "aria-disabled": position <= 0 ? "true" : null });
    set(this.next, { "aria-disabled": this.app.live ? "true" : null });
    if (!isChanged && position === this.marked) return;
    this.marked = position;
    this.items.forEach((item, at) =>
      set(this.rows.elements.get(item), {
        "aria-current": at === position ? "time" : null,
        "data-future": at > position,
      }),
    );
  }
}

/** The text of an item, in which a peer such as "ADDRESS (id 2)" or "l2" has its service name. */
function describe(item, nodes) {
  if (isCommand(item)) return item.text;
  return item.text.replace(
    /(?<!\S)(?:\S+:\d+ \(id (\d+)\)|[a-z]\d+\b)/g,
    (peer, id) => nodes.get(`${item.system}/${id ?? peer}`)?.service ?? peer,
  );
}

function row(item, onclick) {
  const href = item.traceId && `#/traces/${encodeURIComponent(item.traceId)}`;
  return element(
    "li",
    { "data-kind": kindOf(item) },
    // The keyboard reaches an event by the buttons for the previous and the next one.
    element(
      "button",
      { tabindex: -1, onclick },
      element("time.numbers.soft", clock(item.started, true)),
      element(
        "span",
        element("b", isCommand(item) ? "A user: " : `${item.service} `),
        element("span.words"),
        item.ok === false ? " (failed)" : "",
      ),
    ),
    href ? element("a", { href }, "trace") : null,
  );
}

function kindOf(item) {
  if (isCommand(item)) return item.ok === false ? "action-failed" : "action";
  return item.isCause ? "cause" : "event";
}
