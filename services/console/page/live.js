// Shows running systems in their drawings (/page/drawing.js). A live scene also has the `app`,
// whether time has `jumped`, and `fly`.
//
// The console sees the nodes' states, but not their messages. So a panel may export
// `observe(scene, before)`, which infers messages from the changes since the previous scene, and
// adds what its drawing needs to the new one. After a jump in time, both scenes are the same.

import {
  element,
  heightOf,
  legend,
  loadStyle,
  memo,
  patch,
  setText,
  svg,
  widthOf,
} from "/page/dom.js";
import { Drawing } from "/page/drawing.js";
import { HOP_MS } from "/page/flights.js";
import { title, truncate, words } from "/page/format.js";
import {
  HEALTH,
  activeFaults,
  conditionOf,
  isCut,
  isStaleLeader,
  leads,
  nodesOf,
  roleOf,
} from "/page/state.js";
import { isSameList, list, record, text } from "/page/values.js";

/** How often the panel of each system has failed to load. */
const failures = new Map();

/** The legend for what all live drawings have in common, after the `first` entries. */
export const commonLegend = (...first) =>
  element(
    "div.drawing-legend",
    legend([
      ...first,
      ["request", { class: "message", "data-color": "ink" }],
      ["response", { class: "message", "data-color": "ink", "data-response": true }],
      ...["not_serving", "unreachable"].map((health) => [
        HEALTH[health],
        { "data-health": health },
      ]),
      ["fault injected", { "data-color": "fault" }],
    ]),
  );

/** The drawing of one running system, which fills its `frame`. */
export class Picture {
  constructor(app, system, panel) {
    this.app = app;
    this.system = system;
    this.panel = panel;
    /** A layer for the path of a trace. */
    this.path = svg("g.trace-path");
    const options = { id: `${system}-picture`, label: `${title(system)} nodes`, behind: this.path };
    this.drawing = new Drawing(panel, app, options);
    this.frame = element("div.frame.live", this.drawing.stage.picture);
  }

  /** Draws the moment that the page shows, and returns its scene, or null if it has no nodes. */
  update(jumped) {
    const { app, drawing } = this;
    const nodes = nodesOf(app.state, this.system);
    const size = { width: widthOf(this.frame), height: heightOf(this.frame) };
    // Most frames are about another system, and countdowns change once per second.
    const second = Math.floor(app.now / 1000);
    const inputs = [size.width, size.height, second, app.chosen, app.state.actions, ...nodes];
    if (!jumped && isSameList(this.inputs, inputs)) return this.scene;
    this.inputs = inputs;
    if (jumped) drawing.stage.flights.clear();
    const before = jumped ? null : this.scene;
    const isShown = nodes.length > 0 && size.width > 0 && size.height > 0;
    this.scene = isShown ? this.describeScene(nodes, !before) : null;
    this.frame.style.visibility = this.scene ? "" : "hidden";
    if (!this.scene) return null;
    drawing.layOut(this.scene, size, nodes);
    this.panel.observe?.(this.scene, before ?? this.scene);
    const { partitions } = this.scene;
    drawing.show(this.scene, (node, look) => completeLook(this.scene, node, look), { partitions });
    return this.scene;
  }

  /** @returns {any} */
  describeScene(nodes, jumped) {
    const { app } = this;
    return {
      app,
      jumped,
      nodes: nodes.map((node) => ({
        ...node,
        status: node.health === "unreachable" ? "down" : "up",
        state: record(node.view),
        isCut: isCut(node, app.now),
      })),
      selection: { nodes: nodes.filter(({ key }) => key === app.chosen).map(({ name }) => name) },
      partitions: partitionsOf(nodes),
      shows: () => true,
      flights: this.drawing.stage.flights,
      fly: (kind, path, options) => this.fly(kind, path, options),
    };
  }

  /** Animates a message along points or nodes' names. Returns when it arrives, in ms from now. */
  fly(kind, path, { after = 0, label = "" } = {}) {
    const { places, area, isCrowded } = this.drawing.layout;
    const points = path.map((stop) => (typeof stop === "string" ? places.get(stop) : stop));
    const isSmall = area.isCompact || isCrowded;
    const look = { kind, label: !isSmall && label, radius: area.rem * (isSmall ? 0.2 : 0.33) };
    points.slice(1).forEach((to, hop) => {
      const start = after + hop * HOP_MS;
      this.drawing.stage.flights.launch({ ...look, from: points[hop], to, after: start });
    });
    return after + (points.length - 1) * HOP_MS;
  }
}

/** Both ends of a link record a partition, but only the side without a majority is marked. */
function markedFaults({ app, nodes, partitions }, node) {
  const peers = nodes.filter((each) => each.has_peers);
  const blocked = (one) => peers.filter((other) => partitions.has(`${one.key}>${other.key}`));
  const isCutOff = (one) => 2 * blocked(one).length >= peers.length;
  const isBystander = blocked(node).length > 0 && !isCutOff(node) && blocked(node).every(isCutOff);
  return activeFaults(node, app.now).filter(([kind]) => kind !== "partition" || !isBystander);
}

function completeLook(scene, node, look) {
  const { app } = scene;
  let role = look.role ?? words(roleOf(node));
  if (isStaleLeader(app.state, node)) role = "stale leader";
  if (node.status === "down") role = "down";
  const faults = markedFaults(scene, node);
  const [kind, fault] = faults[0] ?? [];
  const detail = [look.detail].flat().map((line) => line && truncate(line, 22));
  return {
    ...look,
    key: node.key,
    name: node.label,
    health: node.health,
    role: truncate(role, 18),
    detail,
    timer: node.timer,
    faults,
    notice: faults.length > 1 ? `${faults.length} faults` : fault?.length > 16 ? kind : fault,
    facts: [node.service, role, ...detail, conditionOf(node), node.address],
    isLeader: leads(app.state, node),
    isSelected: app.chosen === node.key,
  };
}

/** The blocked links between peers, each as "from>to". */
function partitionsOf(nodes) {
  const links = new Set();
  const all = nodes.filter((node) => node.has_peers);
  for (const node of all) {
    for (const { peers, direction } of list(node.faults.partitions)) {
      const names = list(peers).map((peer) => text(peer));
      for (const other of all) {
        if (other === node || (names.length > 0 && !names.includes(other.name))) continue;
        if (direction !== "in") links.add(`${node.key}>${other.key}`);
        if (direction !== "out") links.add(`${other.key}>${node.key}`);
      }
    }
  }
  return links;
}

/** The drawings of several systems in a grid. */
export class Tiles {
  constructor(app, id) {
    this.app = app;
    this.element = element("div.tiles", { id });
    /** The pictures that have loaded, by system. */
    this.pictures = new Map();
  }

  update(systems, jumped) {
    if (this.app.definitions.size === 0) return;
    this.element.style.setProperty("--columns", Math.ceil(Math.sqrt(systems.length)));
    const tiles = systems.map((system) => memo(system, [], () => this.createTile(system)));
    patch(this.element, tiles);
    for (const system of systems) this.pictures.get(system)?.update(jumped);
  }

  createTile(system) {
    const link = element("a", { href: `#/${encodeURIComponent(system)}` }, title(system));
    const note = element("p.soft");
    const tile = element("div.tile", { "data-box": system }, element("h2", link), note);
    const show = (panel) => {
      if (!panel || !tile.isConnected) return;
      const picture = new Picture(this.app, system, panel);
      note.replaceWith(picture.drawing.legend, picture.frame);
      this.pictures.set(system, picture);
      this.app.draw(false);
    };
    loadPanel(this.app, system, note).then(show, reportError);
    return tile;
  }
}

/** Returns the exports of a system's panel, or else null with an explanation in `note`. */
export async function loadPanel(app, system, note) {
  try {
    return await app.history.stream.retry(
      () => importPanel(system, app.definitions.get(system) ?? {}),
      () => setText(note, "Could not load the drawing. Retrying…"),
    );
  } catch (error) {
    setText(note, `Could not load the drawing (${error.message}). Reload the page.`);
    return null;
  }
}

/**
 * Loads the styles and the script of a panel, and returns the script's exports. Older browsers,
 * such as Chromium 150, never fetch the URL of a failed module again (whatwg/html#6768). So each
 * retry uses another directory for the script and its imports.
 */
async function importPanel(system, definition) {
  const attempt = failures.get(system) ?? 0;
  const path = (file) => `../panel/${system}/${attempt}/${text(file)}`;
  const styles = list(definition.styles).map((file) => loadStyle(`panel/${system}/${text(file)}`));
  const script = text(definition.script) ? import(path(definition.script)) : {};
  try {
    return (await Promise.all([script, ...styles]))[0];
  } catch (error) {
    failures.set(system, attempt + 1);
    throw error;
  }
}
