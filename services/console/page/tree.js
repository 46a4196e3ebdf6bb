// Shows JSON as a tree. Values of the same shape are updated in place, so that frequent changes
// neither flicker nor close open branches.

import { element, setText } from "./dom.js";
import { span, words } from "./format.js";

const DEPTH_LIMIT = 6;
const ITEMS_LIMIT = 60;

function shape(value, depth = 0) {
  if (value === null || typeof value !== "object") return "·";
  if (depth >= DEPTH_LIMIT) return "…";
  return `{${Object.entries(value)
    .slice(0, ITEMS_LIMIT)
    .map(([key, each]) => `${key}:${shape(each, depth + 1)}`)
    .join()}}`;
}

const scalar = (value) => value === null || typeof value !== "object";

/** Whether a value fits on one line: a scalar, a few scalars, or a peer with id and address. */
function isFlat(value, depth = 0) {
  if (scalar(value)) return true;
  const inner = Object.values(value);
  const max = Array.isArray(value) && inner.every(scalar) ? ITEMS_LIMIT : 4;
  return (
    depth < 2 &&
    inner.length <= max &&
    inner.every((each) => isFlat(each, depth + 1)) &&
    (depth > 0 ||
      inner.every(scalar) ||
      (Array.isArray(value) && !inner.every((each) => !scalar(each))))
  );
}

function format(value) {
  if (value === null || value === undefined) return "none";
  if (typeof value === "boolean") return value ? "yes" : "no";
  if (typeof value !== "object") return String(value);
  if (typeof value.secs === "number" && typeof value.nanos === "number") {
    return span(value.secs * 1e6 + value.nanos / 1000);
  }
  const parts = Array.isArray(value)
    ? value.map(format)
    : Object.entries(value).map(([key, each]) =>
        key === "id" || key === "address" ? format(each) : `${words(key)} ${format(each)}`,
      );
  return parts.join(" · ") || "none";
}

export class Tree {
  constructor() {
    this.element = element("div.tree");
    this.leaves = [];
    this.shape = null;
  }

  update(value) {
    if (value === this.value) return;
    this.value = value;
    const newShape = shape(value);
    if (newShape !== this.shape) {
      this.shape = newShape;
      this.leaves = [];
      this.element.replaceChildren(this.build(value, [], 0));
    }
    for (const [path, leaf] of this.leaves) {
      let at = value;
      for (const step of path) at = at?.[step];
      setText(leaf, format(at));
    }
  }

  build(value, path, depth) {
    const entries = Object.entries(value ?? {}).slice(0, ITEMS_LIMIT);
    return element(
      "dl",
      entries.map(([key, each]) => {
        const childPath = [...path, key];
        const name = words(key) || key;
        if (isFlat(each) || depth >= DEPTH_LIMIT) {
          const leaf = element("dd");
          this.leaves.push([childPath, leaf]);
          return element("div.leaf", element("dt", name), leaf);
        }
        const total = Array.isArray(each) ? ` (${each.length})` : "";
        return element(
          "div",
          element("dt.unseen", name),
          element(
            "dd",
            element(
              "details",
              { open: depth === 0 && Object.keys(each).length <= 6 },
              element("summary", name + total),
              this.build(each, childPath, depth + 1),
            ),
          ),
        );
      }),
    );
  }
}
