// The overview: hosts with their systems and nodes, the links between peers, recent events, and
// the systems that can be started.

import { Keyed, element, screen, setText, set, svg, unit, widthOf } from "/page/dom.js";
import { Feed } from "./feed.js";
import { truncate, some, title } from "/page/format.js";
import { overview } from "./layout.js";
import { Links } from "/page/links.js";
import { Nemesis } from "./nemesis.js";
import { Starter } from "./starter.js";
import { HEALTH, links, roleOf } from "/page/state.js";
import { liveLook } from "/page/glyph.js";
import { Stage } from "/page/stage.js";

/** The drawing alone, which the traces view also uses. */
export class OverviewPicture {
  constructor(app, id = "overview") {
    this.hostBoxes = svg("g");
    this.links = new Links();
    this.over = svg("g");
    const behind = [this.hostBoxes, this.links.layer, this.over];
    this.stage = new Stage(app, { id, label: "Nodes by host", behind });
    this.element = this.stage.frame;
    this.keyedBoxes = new Keyed(
      this.hostBoxes,
      (key) => box(key),
      (shape, item) => place(shape, item),
    );
  }

  update(app) {
    const { state } = app;
    const width = widthOf(this.element);
    if (width === 0) return;
    const size = unit();
    const key = `${width} ${size} ${[...state.nodes.values()]
      .map((each) => `${each.key}@${each.host}`)
      .sort()
      .join()}`;
    if (key !== this.layoutKey) {
      this.layoutKey = key;
      this.layout = overview(state, width, size);
      const { height, hostBoxes } = this.layout;
      this.stage.resize(width, height);
      this.keyedBoxes.show(
        hostBoxes.flatMap((hostBox) => [
          [`host ${hostBox.host}`, { box: hostBox, label: hostBox.host, kind: "host", size }],
          ...hostBox.groups.map((group) => [
            `group ${hostBox.host} ${group.system}`,
            {
              box: { ...group, x: hostBox.x + group.x, y: hostBox.y + group.y },
              label: title(group.system),
              kind: "group",
              size,
            },
          ]),
        ]),
      );
      this.drawn = null;
    }
    if (this.drawn !== state.nodes || this.chosen !== app.chosen) {
      this.drawn = state.nodes;
      this.chosen = app.chosen;
      this.links.show(links(state), this.layout.places, app.chosen);
    }
    const look = (node) =>
      liveLook(app, node, {
        at: this.layout.places.get(node.key),
        radius: size * 1.5,
        role: node.health === "unreachable" ? "down" : roleOf(node),
      });
    this.stage.show([...state.nodes.values()].map(look));
  }
}

function box(key) {
  const shape = { rect: svg("rect"), label: svg("text") };
  return { node: svg("g", { "data-box": key }, shape.rect, shape.label), ...shape };
}

function place(shape, { box: at, label, kind, size }) {
  set(shape.node, { class: kind });
  set(shape.rect, {
    x: at.x,
    y: at.y,
    width: at.width,
    height: at.height,
    rx: kind === "host" ? 14 : 10,
  });
  set(shape.label, { x: at.x + size, y: at.y + size * (kind === "host" ? 1.9 : 1.7) });
  const fit = Math.max(6, Math.floor((at.width - size * 2) / (size * 0.52)));
  setText(shape.label, truncate(label, fit));
}

/** The legend. */
export function legend() {
  return element(
    "ul.legend",
    { "aria-label": "Legend" },
    ["serving", "not_serving", "unreachable"].map((health) =>
      element("li", element("i.swatch", { "data-health": health }), HEALTH[health]),
    ),
    element("li", element("i.swatch", { "data-leads": true }), "leader"),
    element("li", element("i.swatch", { "data-faulty": true }), "fault injected"),
  );
}

export class OverviewView {
  constructor(app) {
    this.overview = new OverviewPicture(app);
    this.feed = new Feed(app);
    this.nemesis = new Nemesis(app, { hasList: false });
    this.starter = new Starter(app);
    this.summary = element("p.lead#overview-summary");
    this.element = screen({
      heading: "Overview",
      beside: this.summary,
      left: [element("div.stack#drawing", this.overview.element, legend()), this.starter.element],
      right: [this.nemesis.element, this.feed.element],
    });
  }

  update(app) {
    const nodes = [...app.state.nodes.values()];
    set(this.element, { "data-empty": nodes.length === 0 && app.live });
    const serving = nodes.filter((each) => each.health === "serving").length;
    const hosts = new Set(nodes.map((each) => each.host)).size;
    const faulty = nodes.filter((each) => Object.keys(each.faults).length > 0).length;
    setText(
      this.summary,
      app.state.at === 0
        ? "Waiting for the console…"
        : nodes.length === 0
          ? "No system is running."
          : `${some(nodes.length, "node")} on ${some(hosts, "host")}, ` +
            (serving === nodes.length ? "all serving" : `${serving} serving`) +
            `${faulty > 0 ? `, ${faulty} with injected faults` : ""}. ` +
            "The tab of a system lets you use it.",
    );
    this.overview.update(app);
    this.starter.update(app);
    this.nemesis.update(nodes);
    this.feed.update();
  }
}
