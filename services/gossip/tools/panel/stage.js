// Draws gossip in the simulator, with the newest rumor's path behind the nodes and a chart of its
// spread beside them.

import { CROWD, Curve, Paths, describeArrival, summarize } from "./spread.js";
import { truncate } from "/page/format.js";
import { placeOnCircle } from "/page/stage.js";
import { isSameList } from "/page/values.js";

const GOLDEN_ANGLE = Math.PI * (3 - Math.sqrt(5));
const COLORS = { hot: 3, informed: 0, repaired: 1 };

const cache = { nodes: [], summary: summarize([]) };

/** The summary of a scene. It is computed again only when a node has changed. */
function summaryOf({ nodes }) {
  if (nodes === cache.nodes) return cache.summary;
  if (!isSameList(cache.nodes, nodes)) {
    const running = nodes.filter((node) => node.status !== "down" && node.state);
    const reports = running.map(({ name, state }) => ({ id: name.slice(1), ...state }));
    cache.summary = summarize(reports);
  }
  cache.nodes = nodes;
  return cache.summary;
}

export function describe({ name, state }, scene) {
  const arrival = summaryOf(scene).arrivals.get(name.slice(1));
  const store = state.store.join(" ") + (state.rumors > state.store.length ? " …" : "");
  const detail = truncate(store, 18);
  if (state.is_demers && arrival?.round !== null) {
    if (!arrival) return { role: "susceptible", detail };
    if (arrival.is_hot) return { role: "infective", detail, color: COLORS.hot };
    return { role: "removed", detail, color: COLORS.informed };
  }
  if (!arrival) return { detail };
  const role = describeArrival(arrival);
  if (arrival.is_hot) return { role: `${role}, hot`, detail, color: COLORS.hot };
  return { role, detail, color: arrival.round === null ? COLORS.repaired : COLORS.informed };
}

/** A small group forms a circle. A large one fills the area like the seeds of a sunflower. */
export function place(nodes, area) {
  if (nodes.length <= CROWD) return placeOnCircle(nodes, area);
  const { x, y, width, height, rem } = area;
  const across = width / 2 - rem * 1.5;
  const down = height / 2 - rem * 1.5;
  area.radius = Math.min(rem, 0.45 * Math.sqrt((across * down) / nodes.length));
  const position = (at) => {
    const angle = at * GOLDEN_ANGLE;
    const distance = Math.sqrt((at + 0.5) / nodes.length);
    return { x: x + Math.sin(angle) * distance * across, y: y - Math.cos(angle) * distance * down };
  };
  return new Map(nodes.map((node, at) => [node.name, position(at)]));
}

export class Backdrop {
  constructor() {
    this.paths = new Paths();
    this.element = this.paths.element;
  }

  update(scene) {
    const [summary, { places }] = [summaryOf(scene), scene];
    if (summary === this.summary && places === this.places) return;
    this.summary = summary;
    this.places = places;
    this.paths.update(summary, (id) => places.get(`n${id}`), scene.radius * 1.35);
  }
}

export class Details {
  constructor() {
    this.curve = new Curve();
    this.element = this.curve.element;
  }

  update(scene) {
    this.curve.update(summaryOf(scene));
  }
}
