// Returns what misleads or cannot be read on a page: text below 11 px after scaling,
// a node or a log entry in a color that its legend lacks, purple for anything but a fault,
// a wire that ends in nothing, and an output box without output.
const problems = new Set();
const visible = (css, root = document) =>
  [...root.querySelectorAll(css)].filter((it) => it.checkVisibility({ visibilityProperty: true }));

for (const it of visible("body :not(title)")) {
  if (![...it.childNodes].some((child) => child instanceof Text && child.data.trim())) continue;
  const { a, b } = it.getScreenCTM?.() ?? { a: 1, b: 0 };
  const size = parseFloat(getComputedStyle(it).fontSize) * Math.hypot(a, b);
  if (size < 11) problems.add(`“${it.textContent}” has ${size.toFixed(1)} px`);
}

const COLORED = "[data-health=serving][data-color] > .glyph-body, .committed:has(text) > rect";
for (const it of visible(`#drawing :is(${COLORED})`)) {
  const swatches = visible(".swatch", it.closest(".figure, section, #drawing"));
  const { stroke } = getComputedStyle(it);
  if (!swatches.some((swatch) => getComputedStyle(swatch).borderTopColor === stroke))
    problems.add(`no legend explains the color of “${it.parentNode.textContent}”`);
}

const FAULTS =
  ".wall, [data-faulty], [data-color=fault], [data-kind=blocked], [data-outcome=faulty]";
for (const it of visible("#drawing :is(svg *, .swatch)")) {
  if (it.closest(FAULTS)) continue;
  const { fill, stroke, borderTopColor } = getComputedStyle(it);
  for (const color of [fill, stroke, borderTopColor]) {
    const [red, green, blue] = /^rgb\((\d+), (\d+), (\d+)/.exec(color)?.slice(1).map(Number) ?? [];
    if (blue > red && red > green + 25) problems.add(`${it.tagName}.${it.classList} is purple`);
  }
}

const touches = ({ x, y }, { left, top, right, bottom }) =>
  x > left - 2 && x < right + 2 && y > top - 2 && y < bottom + 2;
const endsOf = (wire) =>
  [0, wire.getTotalLength()].map((length) =>
    DOMPoint.fromPoint(wire.getPointAtLength(length)).matrixTransform(wire.getScreenCTM()),
  );
for (const picture of visible(".live .picture")) {
  const boundsOf = (css) => visible(css, picture).map((it) => it.getBoundingClientRect());
  const nodes = boundsOf(".glyph-body");
  // A box around a node is a process or a host, and a wire can dangle inside it.
  const boxes = boundsOf(".diagram-box").filter((box) => !nodes.some((it) => touches(it, box)));
  const ends = visible(".diagram-wire", picture).flatMap(endsOf);
  for (const end of ends) {
    const joints = ends.filter((it) => it !== end).map(({ x, y }) => new DOMRect(x, y));
    if (![...nodes, ...boxes, ...joints].some((shape) => touches(end, shape)))
      problems.add(`a wire of ${picture.id} ends in nothing`);
  }
}

if (visible("#command-output:empty").length > 0) problems.add("the output box is empty");
return [...problems];
