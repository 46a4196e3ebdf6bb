// Creates and updates elements. Text is always a text node and never markup, so that untrusted
// strings cannot inject elements.

const SVG = "http://www.w3.org/2000/svg";

function build(create, selector, rest) {
  const [tag, ...suffixes] = selector.split(/(?=[.#])/);
  const target = create(tag);
  for (const suffix of suffixes) {
    if (suffix[0] === "#") target.id = suffix.slice(1);
    else target.classList.add(suffix.slice(1));
  }
  const [attributes, ...children] = rest[0]?.constructor === Object ? rest : [{}, ...rest];
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) target.addEventListener(name.slice(2), value);
    else if (name === "style")
      for (const [property, to] of Object.entries(value)) target.style.setProperty(property, to);
    else target.setAttribute(name, value === true ? "" : String(value));
  }
  target.append(
    ...children
      .flat(Infinity)
      .filter((child) => child !== null && child !== undefined && child !== false),
  );
  return target;
}

/**
 * Creates the HTML element `tag.class#id`. Attributes and `on…` listeners may follow, and then
 * children: nodes, text, or lists of them.
 */
export const element = (selector, ...rest) =>
  build((tag) => document.createElement(tag), selector, rest);

/** Creates an SVG element, with the parameters of `element`. */
export const svg = (selector, ...rest) =>
  build((tag) => document.createElementNS(SVG, tag), selector, rest);

/**
 * An element of index.html.
 * @returns {any} Its type depends on the id.
 */
export const byId = (id) => document.getElementById(id);

/** Sets text only if it differs. */
export function setText(target, text) {
  const to = String(text);
  if (target.textContent !== to) target.textContent = to;
  return target;
}

/** Sets attributes only if they differ; null removes one. */
export function set(target, attributes) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) {
      if (target.hasAttribute(name)) target.removeAttribute(name);
    } else {
      const to = value === true ? "" : String(value);
      if (target.getAttribute(name) !== to) target.setAttribute(name, to);
    }
  }
  return target;
}

/**
 * Synchronises the children of a parent by key: `make` creates new ones, `update` runs for all, in
 * order.
 */
export class Keyed {
  /**
   * @param {Element} parent
   * @param {(key: any, item: any) => any} make Returns an element, or an object with one as `node`.
   * @param {(child: any, item: any, key: any) => void} update
   */
  constructor(parent, make, update = () => {}, leave = (target) => target.remove()) {
    this.parent = parent;
    this.make = make;
    this.update = update;
    this.leave = leave;
    this.elements = new Map();
  }

  show(items) {
    const keys = new Set();
    let before = null;
    for (const [key, item] of items) {
      keys.add(key);
      let child = this.elements.get(key);
      if (!child) {
        child = this.make(key, item);
        this.elements.set(key, child);
      }
      const node = child.node ?? child;
      const next = before === null ? this.parent.firstChild : before.nextSibling;
      if (node.parentNode !== this.parent || (this.ordered && next !== node))
        this.parent.insertBefore(node, next);
      before = node;
      this.update(child, item, key);
    }
    for (const [key, child] of this.elements) {
      if (keys.has(key)) continue;
      this.elements.delete(key);
      this.leave(child.node ?? child);
    }
    return this;
  }

  /** Removes all children, so that they are created again. */
  reset() {
    for (const child of this.elements.values()) (child.node ?? child).remove();
    this.elements.clear();
  }

  inOrder() {
    this.ordered = true;
    return this;
  }
}

/**
 * Makes the children of `target` equal to `children` with few changes, so that the focus, a
 * selection and a click that has begun survive. Children match by `data-key`, else by position.
 * A reused element keeps its old listeners, so listen on `target`. `style` is not supported.
 */
export function patch(target, ...children) {
  const keyOf = (node, index) => `${node.nodeName} ${node.dataset?.key ?? `#${index}`}`;
  const nodes = children
    .flat(Infinity)
    .filter(Boolean)
    .map((child) => (child instanceof Node ? child : new Text(child)));
  const wanted = new Map(nodes.map((node, index) => [keyOf(node, index), node]));
  const existing = new Map();
  Array.from(target.childNodes).forEach((node, index) => {
    const key = keyOf(node, index);
    if (wanted.has(key)) existing.set(key, node);
    else node.remove();
  });
  let next = target.firstChild;
  for (const [key, fresh] of wanted) {
    const node = existing.get(key) ?? fresh;
    if (node === next) next = node.nextSibling;
    else target.insertBefore(node, next);
    if (!node.isEqualNode(fresh)) patchNode(node, fresh);
  }
}

function patchNode(node, fresh) {
  if (node instanceof Text) {
    node.data = fresh.data;
    return;
  }
  for (const name of new Set([...node.getAttributeNames(), ...fresh.getAttributeNames()]))
    set(node, { [name]: fresh.getAttribute(name) });
  patch(node, [...fresh.childNodes]);
}

/** A view of the page: its heading and its content. */
export const page = (heading, ...below) =>
  element(
    "section.view",
    { "aria-labelledby": "view-title" },
    element("h1#view-title", heading),
    below,
  );

/** The description of a view. */
export const lead = (...words) => element("p.lead", words);

/** A view whose two columns fill the window, and whose further content follows below. */
export const screen = ({ heading, beside, left, right, below = null }) =>
  element(
    "section.view",
    { "aria-labelledby": "view-title" },
    element(
      "div.screen",
      element(
        "div.screen-left",
        element("div.screen-head", element("h1#view-title", heading), beside),
        left,
      ),
      element("div.screen-right", right),
    ),
    below,
  );

/** A labelled form field. */
export function field(label, input) {
  return element("label.field", element("span.field-label", label), input);
}

/** Saves a blob among the user's downloads. */
export function saveFile(name, blob) {
  const href = URL.createObjectURL(blob);
  element("a", { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}

/** Adds a style sheet to the page once, and waits until it applies. */
export function loadStyle(href) {
  if ([...document.styleSheets].some((sheet) => sheet.href?.endsWith(href))) return null;
  return new Promise((onload, reject) => {
    const onerror = ({ target }) => {
      // A sheet that has failed would count as loaded.
      target.remove();
      reject(new Error(`${href} is missing`));
    };
    document.head.append(element("link", { rel: "stylesheet", href, onload, onerror }));
  });
}

/** Whether the viewer prefers reduced motion. */
const motionQuery = window.matchMedia("(prefers-reduced-motion: reduce)");
export const reduced = () => motionQuery.matches;

// Sizes are cached and read only on resize, because reading one after any other change forces the
// browser to compute styles and layout.
const sizes = new WeakMap();
const measure = (target) =>
  sizes.set(target, { width: target.clientWidth, height: target.clientHeight });
const ruler = element("div", {
  "aria-hidden": "true",
  style: { position: "absolute", width: "1rem", visibility: "hidden" },
});
let rem = null;
const observer = new ResizeObserver((changed) => {
  for (const { target } of changed) {
    if (target === ruler) rem = null;
    else measure(target);
  }
  // Views already listen for this event.
  window.dispatchEvent(new Event("resize"));
});
document.body.append(ruler);
observer.observe(ruler);

/** The size of 1rem in px. Layouts use it, so that they scale with the font size. */
export function unit() {
  rem ??= parseFloat(getComputedStyle(document.documentElement).fontSize) || 16;
  return rem;
}

function sizeOf(target) {
  if (!sizes.has(target)) {
    observer.observe(target);
    measure(target);
  }
  return sizes.get(target);
}

/** The inner width of an element in whole px. */
export const widthOf = (target) => sizeOf(target).width;

/** The inner height of an element in whole px. */
export const heightOf = (target) => sizeOf(target).height;

const PATHS = {
  pause: "M6 4h4v16H6zM14 4h4v16h-4z",
  play: "M7 4l13 8-13 8z",
  previous: "M5 5h2.5v14H5zM20 5v14L9 12z",
  next: "M19 5h-2.5v14H19zM4 5v14l11-7z",
  partition: "M4 4l16 16M20 4L4 20",
  delay: "M12 7v6l4 2M12 3a9 9 0 1 0 .01 0",
  loss: "M4 12h3m3 0h2m3 0h1m3 0h1M9 6l6 12",
  crown: "M3 18V7l5 4 4-7 4 7 5-4v11z",
  check: "M4 13l5 5L20 6",
  cross: "M5 5l14 14M19 5L5 19",
  dots: "M5 12h.01M12 12h.01M19 12h.01",
  close: "M6 6l12 12M18 6L6 18",
  save: "M12 4v11m-5-5l5 5 5-5M5 20h14",
  open: "M12 20V8m-5 5l5-5 5 5M5 4h14",
};
const SOLID = new Set(["pause", "play", "previous", "next", "crown"]);

/** A 24-unit icon in the colour of the surrounding text. */
export function icon(name, size = "1em") {
  return svg(
    "svg.icon",
    { viewBox: "0 0 24 24", width: size, height: size, "aria-hidden": "true" },
    iconPath(name),
  );
}

/** A round badge with an icon, for an SVG. */
export const badge = (name) => [
  svg("circle", { r: 10 }),
  svg("g", { transform: "translate(-6.5 -6.5) scale(0.54)" }, iconPath(name)),
];

/** The same icon as a path within an SVG. */
export const iconPath = (name) =>
  svg("path", {
    d: PATHS[name] ?? PATHS.dots,
    class: SOLID.has(name) ? "icon-solid" : "icon-line",
  });
