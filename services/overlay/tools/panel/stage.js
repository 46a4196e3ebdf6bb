// Draws the overlay in the simulator: its tree, the responses that each process is waiting for, and
// the last result with the processes that contributed to it.

import { edgesOf, seesDown } from "./graph.js";
import { element, legend, patch, svg } from "/page/dom.js";
import { words } from "/page/format.js";

/** The column from -1 to 1, the row from 0 to 2, and the side of the labels. */
const TREE = {
  A: [0, 0, "right"],
  B: [-0.5, 1, "left"],
  E: [0.5, 1, "right"],
  C: [-1, 2, "below"],
  D: [0, 2, "below"],
  F: [1, 2, "below"],
};
const TEAM_COLORS = { green: 4, pink: 5 };

export function describe({ state }) {
  const activity =
    state.waits_for.length > 0
      ? `waiting for ${state.waits_for.join(", ")}`
      : state.active > 0 && "counting";
  return {
    role: words(state.role),
    detail: [activity, state.queued > 0 && `${state.queued} queued`].filter(Boolean).join("; "),
    color: TEAM_COLORS[state.team],
    isLeader: state.role === "leader",
  };
}

export function place(nodes, { x, width, height, rem }) {
  const [top, bottom] = [rem * 2.8, height - rem * 4.6];
  const reach = Math.min(width / 2 - rem * 5, (bottom - top) * 0.9);
  return new Map(
    nodes.map(({ name }) => {
      const [column, row, side] = TREE[name];
      return [name, { x: x + column * reach, y: top + ((bottom - top) * row) / 2, side }];
    }),
  );
}

/** The edges. One is dashed while a process counts its neighbor as down. */
export class Backdrop {
  constructor() {
    this.element = svg("g");
  }

  update({ nodes, places }) {
    const waits = (from, to) => from.state?.waits_for.includes(to.name);
    const drawEdge = ([one, other]) => {
      const either = (test) =>
        (one.status !== "down" && test(one, other)) ||
        (other.status !== "down" && test(other, one));
      const a = places.get(one.name);
      const b = places.get(other.name);
      return svg(
        "g.edge",
        { "data-dead": either(seesDown), "data-awaited": either(waits) },
        svg("line", { x1: a.x, y1: a.y, x2: b.x, y2: b.y }),
      );
    };
    patch(this.element, [...edgesOf(nodes).values()].map(drawEdge));
  }
}

export class Details {
  constructor() {
    this.result = element("div#overlay-result");
    const entries = [
      ["waiting for a response", { class: "line-awaited" }],
      ["considered down", { class: "dashed" }],
    ];
    this.element = element("div", this.result, legend(entries));
  }

  update({ nodes }) {
    const responses = nodes.map((node) => node.state?.response).filter(Boolean);
    const newest = responses.sort((a, b) => a.at_us - b.at_us).at(-1);
    const none = "No client has a result yet. Click a node to send it a request.";
    patch(this.result, newest ? drawResponse(newest) : element("p.soft", none));
  }
}

function drawResponse({ summary, contributions }) {
  const row = ({ process, parent, part, took_us, missing }) =>
    element(
      missing ? "tr.error" : "tr",
      element("td", process, parent && ` for ${parent}`),
      element("td", part),
      element("td", missing ? `missing: ${missing}` : `${Math.round(took_us / 1000)} ms`),
    );
  return [element("h3", `Last result: ${summary}`), element("table", contributions.map(row))];
}
