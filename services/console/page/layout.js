// Computes the positions of nodes in the overview. Pure. Runs only when nodes are added, removed or
// moved, or when the width changes.

import { layerOf, rows } from "/page/layout.js";
import { byName } from "/page/values.js";
import { systems } from "/page/state.js";

/** The layout of one group: its size and the positions of its nodes. */
function groupOf(system, nodes, unit, widest) {
  const step = unit * 6.2;
  const rowHeight = unit * 6.4;
  const top = unit * 4.9;
  const places = new Map();
  const fit = Math.max(2, Math.floor((widest - unit) / step));
  let [width, height] = [0, 0];
  // The registry is not a member of the ring, so it is drawn in the middle.
  const isRegistry = (node) => node.role.endsWith("registry");
  const registries = nodes.filter(isRegistry);
  const members = registries.length === 1 ? nodes.filter((node) => !isRegistry(node)) : nodes;
  const ringRadius = Math.max(unit * 5.4, (members.length * step) / (2 * Math.PI));
  const layers = [0, 1, 2].map((each) => nodes.filter((node) => layerOf(node) === each));
  if (layers[0].length === 1 && layers[1].length > 0 && nodes.length <= 20) {
    const max = Math.min(fit, Math.max(...layers.map((layer) => layer.length)));
    width = Math.max(2, max) * step + unit;
    let y = top;
    for (const layer of layers.filter((each) => each.length > 0)) {
      const spots = rows(layer.length, max, width, step, rowHeight, y);
      layer.forEach((node, index) => places.set(node.key, spots[index]));
      y = spots.at(-1).y + rowHeight;
    }
    height = y - rowHeight + unit * 3.6;
  } else if (
    nodes.length >= 3 &&
    nodes.length <= 12 &&
    (ringRadius + step / 2) * 2 + unit <= widest
  ) {
    width = (ringRadius + step / 2) * 2 + unit;
    height = top + ringRadius * 2 + unit * 3.6;
    if (members !== nodes) {
      places.set(registries[0].key, { x: width / 2, y: top + ringRadius - unit * 0.6 });
    }
    members.forEach((node, index) => {
      const angle = (index / members.length) * 2 * Math.PI - Math.PI / 2;
      places.set(node.key, {
        x: width / 2 + Math.cos(angle) * ringRadius,
        y: top + ringRadius + Math.sin(angle) * ringRadius,
      });
    });
  } else {
    const max = Math.min(fit, Math.max(2, Math.ceil(Math.sqrt(nodes.length * 1.8))));
    width = Math.max(2, Math.min(max, nodes.length)) * step + unit;
    const spots = rows(nodes.length, max, width, step, rowHeight, top);
    nodes.forEach((node, index) => places.set(node.key, spots[index]));
    height = spots.at(-1).y + unit * 3.6;
  }
  return { system, x: 0, y: 0, width, height, places };
}

/** Wraps boxes into lines. Sets the x and y of each, and returns the total size. */
function flow(boxes, width, gap, left, top) {
  let [x, y, lineHeight, totalWidth] = [left, top, 0, 0];
  for (const box of boxes) {
    if (x > left && x + box.width > width - left + 0.5) {
      [x, y, lineHeight] = [left, y + lineHeight + gap, 0];
    }
    [box.x, box.y] = [x, y];
    x += box.width + gap;
    totalWidth = Math.max(totalWidth, x - gap + left);
    lineHeight = Math.max(lineHeight, box.height);
  }
  return { width: totalWidth, height: y + lineHeight };
}

/** The overview: boxes of hosts, groups of systems in them, and a position for every node. */
export function overview(state, width, unit) {
  const hosts = Map.groupBy(state.nodes.values(), (node) => node.host);
  const gap = unit * 1.2;
  const order = systems(state);
  const hostBoxes = [...hosts]
    .sort(([a], [b]) => byName(a, b))
    .map(([host, nodes]) => {
      const groups = order
        .map((system) => nodes.filter((node) => node.system === system))
        .filter((each) => each.length > 0)
        .map((each) =>
          groupOf(
            each[0].system,
            each.sort((a, b) => byName(a.name, b.name)),
            unit,
            width - 2 * gap,
          ),
        );
      const size = flow(groups, width, gap, gap, unit * 3.4);
      return { host, groups, x: 0, y: 0, width: size.width, height: size.height + gap };
    });
  const whole = flow(hostBoxes, width, gap * 1.4, 0, 0);
  stretch(hostBoxes, width, gap);
  const places = new Map();
  for (const hostBox of hostBoxes) {
    for (const group of hostBox.groups) {
      for (const [key, spot] of group.places) {
        places.set(key, { x: hostBox.x + group.x + spot.x, y: hostBox.y + group.y + spot.y });
      }
    }
  }
  return { width, height: Math.max(whole.height, unit * 8), hostBoxes, places };
}

/** Stretches the boxes of a line to its width and greatest height, with centred groups. */
function stretch(hostBoxes, width, gap) {
  for (const line of Map.groupBy(hostBoxes, (hostBox) => hostBox.y).values()) {
    const used =
      line.reduce((sum, hostBox) => sum + hostBox.width, 0) + (line.length - 1) * gap * 1.4;
    const extra = Math.max(0, width - used) / line.length;
    const rowHeight = Math.max(...line.map((hostBox) => hostBox.height));
    line.forEach((hostBox, index) => {
      hostBox.x += extra * index;
      hostBox.width += extra;
      hostBox.height = rowHeight;
      const tops = Map.groupBy(hostBox.groups, (group) => group.y);
      for (const row of tops.values()) {
        const each =
          (hostBox.width -
            2 * gap -
            row.reduce((sum, group) => sum + group.width, 0) -
            gap * (row.length - 1)) /
          row.length;
        row.forEach((group, at) => {
          group.x += each * at;
          for (const spot of group.places.values()) spot.x += each / 2;
          group.width += each;
        });
      }
      if (tops.size === 1) {
        for (const group of hostBox.groups) {
          const spare = rowHeight - gap - group.y;
          for (const spot of group.places.values()) spot.y += Math.max(0, spare - group.height) / 2;
          group.height = Math.max(group.height, spare);
        }
      }
    });
  }
}
