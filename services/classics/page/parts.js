// The parts from which the topics build their pictures.

import { svg, unit } from "/page/dom.js";
import { backdropOf } from "/page/flow.js";
import { truncate } from "/page/format.js";
import { clamp } from "/page/values.js";
import { Details } from "/simulator/plain.js";

/** The height that the notes above the nodes take, in rem. */
const NOTES_HEIGHT = 3;

/** A `Backdrop` that calls `draw(scene)` with only the nodes that have a state. */
export function backdrop(draw) {
  const drawKnown = (scene) => draw({ ...scene, nodes: scene.nodes.filter((node) => node.state) });
  return backdropOf(drawKnown, "g.topic");
}

/** A `Details` table with only these fields. */
export const tableOf = (...fields) =>
  class extends Details {
    fields = fields;
  };

/** Places the nodes that ask in a column on the left, and those that answer on the right. */
export function placeByRole(nodes, area, asks) {
  const { width, height, rem } = area;
  const reach = clamp(width / 2 - rem * 9.2, rem * 3, rem * 13);
  const top = rem * NOTES_HEIGHT;
  const places = new Map();
  area.radius = rem * 1.6;
  for (const [side, column] of Map.groupBy(nodes, (node) => (asks(node) ? "left" : "right"))) {
    const step = (height - top) / column.length;
    const x = width / 2 + (side === "left" ? -reach : reach);
    area.radius = clamp(step * 0.3, rem * 0.7, area.radius);
    const shape = { x, side, lines: Math.min(2, Math.floor(step / rem / 1.1)) };
    column.forEach(({ name }, at) => places.set(name, { ...shape, y: top + step * (at + 0.5) }));
  }
  return places;
}

/** One of the two lines of text above the nodes. */
const note = ({ area }, line, color, text) =>
  svg(
    "text.note",
    { x: area.x, y: area.rem * 1.2 * (line + 1), "data-color": color },
    truncate(text, Math.floor(area.width / area.rem / 0.52)),
  );

/** Shades a set of nodes, and names it. Layer 1 is narrower than layer 0, so an overlap shows. */
export function quorum(scene, layer, { title, color, members }) {
  if (members.length === 0) return null;
  const pieces = scene.nodes.map(({ name }, at) => {
    if (!members.includes(name)) return "";
    const { x, y } = scene.places.get(name);
    // Only neighbors are joined, so that the shade never covers a node outside the set.
    return `${members.includes(scene.nodes[at - 1]?.name) ? "L" : "M"}${x} ${y}h0`;
  });
  const width = scene.radius * 2 + unit() * (layer === 0 ? 1.3 : 0.7);
  const d = pieces.join("");
  return svg(
    "g",
    { "data-color": color },
    svg(
      "g.quorum",
      svg("path", { d, "stroke-width": width }),
      svg("path.inside", { d, "stroke-width": width - 6 }),
    ),
    note(scene, layer, color, `${title}: ${members.join(", ")}`),
  );
}

/** A row of boxes, each with a `text` and a `color`, next to a caption with these `lines`. */
export function boxes({ shapes, radius, area: { rem, width, height } }, name, items, lines = 1) {
  const { at, side } = shapes.get(name);
  const sizeOf = ({ text }) => rem * (0.6 + 0.64 * text.length);
  const total = items.reduce((sum, item) => sum + sizeOf(item), 0);
  const distance = radius + rem * 0.75;
  const beside = [distance, -rem * 0.65];
  const drop = distance + rem * (lines - 0.1);
  const [dx, dy] = {
    left: [-distance - total, rem * (0.2 + lines / 2)],
    right: [distance, rem * (0.2 + lines / 2)],
    above: beside,
    below: at.y + drop + rem * 1.3 < height ? [-total / 2, drop] : beside,
  }[side];
  let end = clamp(at.x + dx, 1, width - total - 1);
  return items.map((item) => {
    const size = sizeOf(item);
    end += size;
    return svg(
      "g.box",
      { "data-color": item.color, transform: `translate(${end - size} ${at.y + dy})` },
      svg("rect", { width: size, height: rem * 1.3 }),
      svg("text", { x: size / 2, y: rem }, item.text),
    );
  });
}
