// Computes the positions of the overlay's nodes.

import { layerOf, rows } from "/page/layout.js";
import { byName, clamp, list, record, text } from "/page/values.js";

/**
 * The graph of the overlay: the leader on top, then team leaders, then workers, with edges between
 * neighbors. It fills `maxHeight`, and is higher only if the cards need it.
 */
export function graph(nodes, width, maxHeight, unit) {
  const layers = [0, 1, 2].map((each) => nodes.filter((node) => layerOf(node) === each));
  const maxPerRow = Math.max(1, Math.floor(width / (unit * 7.6)));
  const widest = Math.max(1, ...layers.map((layer) => Math.min(layer.length, maxPerRow)));
  const step = clamp(width / widest, unit * 7.2, unit * 15);
  // A narrow card has its role under its name.
  const isNarrow = step < unit * 13;
  const card = { width: Math.min(unit * 13, step - unit * 0.8), isNarrow };
  const heightOf = (layer) => Math.max(0, ...layer.map((node) => cardHeight(node, isNarrow, unit)));
  const cardsHeight = layers.reduce((sum, layer) => sum + heightOf(layer), 0);
  const gap = clamp((maxHeight - cardsHeight - unit * 2.4) / 2, unit * 1.6, unit * 8);
  const positions = new Map();
  let top = unit * 0.9;
  for (const layer of layers.filter((each) => each.length > 0)) {
    const spacing =
      layer.length <= maxPerRow ? clamp(width / layer.length, step, step * 1.6) : step;
    const rowPositions = rows(
      layer.length,
      maxPerRow,
      width,
      layer.length === 1 ? step : spacing,
      heightOf(layer) + unit * 1.6,
      top + heightOf(layer) / 2,
    );
    byParent(layer, nodes).forEach((node, index) => positions.set(node.key, rowPositions[index]));
    top = rowPositions.at(-1).y + heightOf(layer) / 2 + gap;
  }
  const height = top - gap + unit * 1.5;
  return { width, height, card, positions };
}

/** Only a node with a queue needs room for a second bar. */
export const cardHeight = (node, isNarrow, unit) =>
  unit * (4.2 + (isNarrow ? 1.2 : 0) + (node.view?.queue_limit > 0 ? 1.6 : 0));

/** Whether a node counts its neighbor as down. */
export const seesDown = (from, to) =>
  list(record(from.view).neighbors).some(
    (each) => Array.isArray(each) && text(each[0]) === to.name && each[1] === false,
  );

/** The pairs of neighbors, by a name such as "A–B". */
export function edgesOf(nodes) {
  const nodesByName = new Map(nodes.map((node) => [node.name, node]));
  const edges = new Map();
  for (const node of nodes) {
    for (const each of list(record(node.view).neighbors)) {
      if (!Array.isArray(each)) continue;
      const other = nodesByName.get(text(each[0]));
      if (!other || other === node) continue;
      const id = [node.name, other.name].sort(byName).join("–");
      edges.set(id, [node.name < other.name ? node : other, node.name < other.name ? other : node]);
    }
  }
  return edges;
}

/** Orders the nodes of a layer like their parents, so that fewer edges cross. */
function byParent(layer, nodes) {
  const nodesByName = new Map(nodes.map((node) => [node.name, node]));
  const parentNames = (node) =>
    list(record(node.view).neighbors)
      .map((each) => text(list(each)[0]))
      .filter((name) => nodesByName.has(name) && layerOf(nodesByName.get(name)) < layerOf(node))
      .sort(byName);
  const weight = (node) => {
    const names = parentNames(node);
    return names.reduce((sum, name) => sum + name.charCodeAt(0), 0) / (names.length || 1);
  };
  return [...layer].sort((a, b) => weight(a) - weight(b) || byName(a.name, b.name));
}
