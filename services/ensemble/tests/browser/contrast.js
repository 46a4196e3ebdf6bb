// A function body that runs in the page: returns the texts and lines whose contrast is too low.
const MIN_CONTRAST = 4.5;
const MIN_LINE_CONTRAST = 3;
const LINES = `.diagram-wire, .diagram-box, .lifeline, .rim, .arc, .finger, .hop,
  .spread:not([data-crowded]) path, .wall line, .trace-path line, .sequence-axes`;
const rgba = (color) => {
  const [a, b, c, alpha = 1] = (color.match(/-?[\d.]+(e-?\d+)?/g) ?? []).map(Number);
  return color.startsWith("color(") ? [a * 255, b * 255, c * 255, alpha] : [a, b, c, alpha];
};
const over = (above, below) => {
  const [a, b] = [above[3], below];
  return [0, 1, 2].map((at) => above[at] * a + b[at] * (1 - a)).concat(1);
};
const luminance = (color) => {
  const [r, g, b] = color.slice(0, 3).map((part) => {
    const value = part / 255;
    return value <= 0.04045 ? value / 12.92 : ((value + 0.055) / 1.055) ** 2.4;
  });
  return 0.2126 * r + 0.7152 * g + 0.0722 * b;
};
const contrast = (one, other) => {
  const [a, b] = [luminance(one), luminance(other)].sort((x, y) => y - x);
  return (a + 0.05) / (b + 0.05);
};
const ancestors = (element) => (element ? [element, ...ancestors(element.parentElement)] : []);
const background = (element, text) => {
  let stack = ancestors(element);
  if (text) {
    // The element behind a text need not be its parent.
    const range = document.createRange();
    range.selectNodeContents(text);
    const box = range.getBoundingClientRect();
    const all = document.elementsFromPoint(box.left + box.width / 2, box.top + box.height / 2);
    if (all.includes(element)) stack = all.slice(all.indexOf(element));
  }
  const layers = [];
  for (const at of stack) {
    const color = rgba(getComputedStyle(at).backgroundColor);
    if (color[3] > 0) layers.push(color);
    if (color[3] === 1) break;
  }
  return layers.reverse().reduce((below, above) => over(above, below), [255, 255, 255, 1]);
};
const shape = (text) => {
  // An outline below the letters separates them from the shapes that they cross.
  const { paintOrder, stroke } = getComputedStyle(text);
  if (paintOrder.startsWith("stroke") && stroke !== "none") return rgba(stroke);
  const box = text.getBoundingClientRect();
  const stack = document.elementsFromPoint(box.left + box.width / 2, box.top + box.height / 2);
  for (const each of stack) {
    if (!["rect", "circle", "path"].includes(each.tagName) || !each.closest("svg.picture")) continue;
    // A moving message covers a text only for a moment.
    if (each.closest(".flights")) continue;
    const fill = getComputedStyle(each).fill;
    if (fill !== "none" && rgba(fill)[3] === 1) return rgba(fill);
  }
  return background(text.closest("svg").parentElement);
};
const opacity = (element) => {
  let product = 1;
  for (let at = element; at; at = at.parentElement) product *= Number(getComputedStyle(at).opacity);
  return product;
};

const found = new Set();
const walker = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
while (walker.nextNode()) {
  const text = walker.currentNode;
  const element = text.parentElement;
  if (text.data.trim() === "" || element.closest("noscript, script, title, select, .unseen, .skip")
    || element.closest("button:disabled") || !element.checkVisibility({ visibilityProperty: true })) {
    continue;
  }
  // axe-core checks these long lists without scrolling through them.
  if (element.closest(".events, .log-lines, .guarantees")) continue;
  const drawn = element.closest("svg") !== null;
  element.scrollIntoView({ block: "center", behavior: "instant" });
  const style = getComputedStyle(element);
  const behind = drawn ? shape(element) : background(element, text);
  const foreground = rgba(drawn ? style.fill : style.color);
  const ink = over([...foreground.slice(0, 3), foreground[3] * opacity(element)], behind);
  const ratio = contrast(ink, behind);
  if (ratio < MIN_CONTRAST) {
    const name = element.getAttribute("class") ?? element.closest("[class]")?.getAttribute("class");
    found.add(`${ratio.toFixed(1)} ${element.tagName}.${name} “${text.data.trim().slice(0, 40)}” `
      + `${ink.slice(0, 3).map(Math.round)} on ${behind.slice(0, 3).map(Math.round)}`);
  }
}
for (const line of document.querySelectorAll(LINES)) {
  if (!line.checkVisibility({ visibilityProperty: true })) continue;
  const behind = background(line.closest("svg").parentElement);
  const [red, green, blue, alpha] = rgba(getComputedStyle(line).stroke);
  const ratio = contrast(over([red, green, blue, alpha * opacity(line)], behind), behind);
  if (ratio < MIN_LINE_CONTRAST) found.add(`${ratio.toFixed(1)} ${line.tagName}.${line.classList}`);
}
window.scrollTo(0, 0);
return [...found];
