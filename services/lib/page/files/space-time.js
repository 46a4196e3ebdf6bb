// Draws a space-time diagram (Lamport, 1978), with a lane for each participant, a dot for each
// step, and an arrow for each message. The caller decides whether the time axis shows real time,
// event order or logical clocks. Positions are in px, and colors are `data-color` values from
// palette.css.

import { patch, svg, unit } from "./dom.js";
import { clamp } from "./values.js";

/**
 * @typedef {object} Arrow
 * @property {string} from The name of a lane.
 * @property {string} to
 * @property {number} sent The position on the time axis.
 * @property {number} ended
 * @property {string | number} color
 * @property {number} [progress] Below 1 while the message is in flight.
 * @property {string} [fate] "lost" on the way, or "dropped" at its destination.
 * @property {string} [weight] "faint" or "strong".
 * @property {boolean} [isDashed]
 */

/**
 * @typedef {object} Step
 * @property {string} lane
 * @property {number} at
 * @property {number} radius
 * @property {string | number} color
 * @property {string} [shape] "ring" or "cross". The default is a dot.
 * @property {string} [tag] Written beside it.
 * @property {number} [tagAt] The tag's position on the time axis, if it differs from the step's.
 * @property {number} [tagRow] The tag's line: -1 is just above the lane (the default), 1 is below.
 * @property {string} [title]
 */

/** Above this many arrows, we use thinner lines, which browsers draw much faster. */
const DENSE = 200;
/** How far a message to its own sender bends away from the lane, in rem. */
const BEND = 2.2;
/** How far the tip of a message in flight keeps from the lanes, in rem. */
const CLEARANCE = 1.8;
/** Where an arrow's control point may lie between its two times. The first is a straight line. */
const BOWS = [0.5, 0.25, 0.75, 0, 1];

const round = (value) => Math.round(value * 10) / 10;
const point = (x, y) => ({ x, y });
const xy = ({ x, y }) => `${round(x)} ${round(y)}`;

export class SpaceTime {
  element = svg("g.space-time");

  /**
   * @param {object} diagram
   * @param {{name: string, at: number, line?: string}[]} diagram.lanes `line`: "dashed" or "none".
   * @param {number} diagram.start Where the lanes begin on the time axis.
   * @param {number} diagram.end
   * @param {number} diagram.breadth The size of the picture across the lanes.
   * @param {{from: number, to?: number, color: string, text?: string}[]} [diagram.periods] Bands
   *   across all lanes, or lines if they have no end.
   * @param {Arrow[]} diagram.arrows
   * @param {Step[]} [diagram.steps]
   * @param {Map<string, number>} [diagram.cut] Where a cut crosses each lane that it has reached.
   */
  show({ lanes, start, end, breadth, periods = [], arrows, steps = [], cut = new Map() }) {
    this.lanes = new Map(lanes.map(({ name, at }) => [name, at]));
    this.gap = lanes.length > 1 ? Math.abs(lanes[1].at - lanes[0].at) : 0;
    this.breadth = breadth;
    this.width = end;
    this.clearance = Math.min(CLEARANCE * unit(), this.gap * 0.35);
    this.obstacles = arrows.length > DENSE ? [] : steps;
    this.labeledTips = [];
    const line = ({ at, line: style = null }) =>
      svg("path.lifeline", {
        d: `M${xy(point(start, at))}L${xy(point(end, at))}`,
        "data-line": style,
      });
    // Shapes of one style share a path, because there may be thousands of them.
    const arrowGroups = Map.groupBy(
      arrows,
      (arrow) => `${arrow.color} ${arrow.weight} ${arrow.isDashed}`,
    );
    const stepGroups = Map.groupBy(steps, (step) =>
      step.title ? step : `${step.color} ${step.shape}`,
    );
    const tagged = steps.filter((step) => step.tag);
    patch(
      this.element,
      svg(
        "g",
        periods.map((period) => this.period(period)),
      ),
      svg("g.cut", cut.size > 0 && this.cut(cut)),
      svg("g", lanes.filter((lane) => lane.line !== "none").map(line)),
      svg(
        "g",
        { "data-dense": arrows.length > DENSE },
        [...arrowGroups.values()].map((group) => this.arrows(group)),
      ),
      svg(
        "g",
        [...stepGroups.values()].map((group) => this.steps(group)),
      ),
      svg(
        "g",
        tagged.map((step) => this.tag(step)),
      ),
    );
  }

  period({ from, to = from, color, text = "" }) {
    // The text runs across the lanes, like its band.
    const place = { x: (from + to) / 2, y: 6, "writing-mode": "vertical-rl" };
    const hasRoom = to - from > unit() * 0.8;
    return svg(
      "g.period",
      { "data-color": color },
      from === to
        ? svg("path", { d: `M${round(from)} 0l0 ${round(this.breadth)}` })
        : svg("rect", { x: from, y: 0, width: to - from, height: this.breadth }),
      text && hasRoom ? svg("text", place, text) : null,
    );
  }

  /** A line across the lanes. It has a gap at each lane that it has not reached yet. */
  cut(times) {
    const names = [...this.lanes.keys()];
    const at = (name, offset) => point(times.get(name), this.lanes.get(name) + offset);
    const overhang = Math.min(this.gap * 0.4, unit());
    const pieces = names.map((name, index) => {
      if (!times.has(name)) return "";
      const start = times.has(names[index - 1]) ? "" : `M${xy(at(name, -overhang))}`;
      const end = times.has(names[index + 1]) ? "" : `L${xy(at(name, overhang))}`;
      return `${start}L${xy(at(name, 0))}${end}`;
    });
    // The label goes above the first lane's tags.
    const first = names.find((name) => times.has(name));
    const top = at(first, -Math.min(unit() * 1.4, this.lanes.get(first) - unit() * 0.8));
    return [svg("path", { d: pieces.join("") }), svg("text", top, "cut")];
  }

  /** Computes an arrow's endpoints and the control point that it bends toward. */
  course({ from, to, sent, ended, progress = 1, fate = "" }) {
    const origin = this.lanes.get(from);
    const distance = (this.lanes.get(to) ?? origin) - origin;
    // A lost message ends between two lanes, so that it does not seem to reach one.
    const reach = fate === "lost" ? distance - (Math.sign(distance) * this.gap) / 2 : distance;
    const across = origin + (progress < 1 ? this.betweenLanes(reach, progress) : reach);
    const bow = BOWS.find((each) => this.isClear(origin, across, sent, ended, each)) ?? BOWS[0];
    const bend = distance === 0 ? origin + BEND * unit() : (origin + across) / 2;
    return {
      start: point(sent, origin),
      end: point(ended, across),
      control: point(sent + (ended - sent) * bow, bend),
      isBent: distance === 0 || bow !== BOWS[0],
    };
  }

  /** How far a message in flight is drawn. If it ended on a lane, it would seem to arrive there. */
  betweenLanes(reach, progress) {
    const { gap, clearance } = this;
    if (reach === 0) return 0;
    const traveled = Math.abs(reach) * progress;
    const passed = Math.floor(traveled / gap + 1e-6) * gap;
    return Math.sign(reach) * clamp(traveled, passed + clearance, passed + gap - clearance);
  }

  /** Whether an arrow with this bow misses the steps on the lanes that it only crosses. */
  isClear(origin, across, sent, ended, bow) {
    const steepness = Math.abs(across - origin) / Math.hypot(across - origin, ended - sent);
    return this.obstacles.every(({ lane, at, radius }) => {
      const part = (this.lanes.get(lane) - origin) / (across - origin);
      const isCrossed = 0.001 < part && part < 0.999;
      const crossing = sent + (ended - sent) * (2 * part * (1 - part) * bow + part ** 2);
      return !isCrossed || Math.abs(crossing - at) * steepness > radius + 2;
    });
  }

  /** Names the receiver at the tip of a message in flight, unless it is obvious or has no room. */
  destination({ from, to, weight, progress }, tip) {
    const isFar = Math.abs(this.lanes.get(to) - this.lanes.get(from)) > this.gap * 1.5;
    const isTaken = this.labeledTips.some(({ y }) => Math.abs(y - tip.y) < unit());
    if (!isFar || isTaken || progress < 0.1 || weight === "faint") return null;
    this.labeledTips.push(tip);
    return this.label(`to ${to}`, tip.x, tip.y + 6);
  }

  /** Arrows of one style. */
  arrows(group) {
    const paths = { lines: "", heads: "", crosses: "" };
    const texts = [];
    for (const arrow of group) {
      const { start, end, control, isBent } = this.course(arrow);
      paths.lines += `M${xy(start)}${isBent ? `Q${xy(control)} ` : "L"}${xy(end)}`;
      if (arrow.progress < 1) texts.push(this.destination(arrow, end));
      else if (arrow.fate) paths.crosses += cross(end, unit() * 0.22);
      else paths.heads += head(control, end);
    }
    const [{ color, weight, isDashed }] = group;
    return svg(
      "g.message",
      { "data-color": color, "data-weight": weight, "data-dashed": isDashed },
      svg("path.message-line", { d: paths.lines }),
      svg("path.message-head", { d: paths.heads }),
      svg("path.message-cross", { d: paths.crosses }),
      texts,
    );
  }

  /** Places text beside a point, and flips it to the other side at the edge of the diagram. */
  label(text, x, y) {
    const towards = x + text.length * unit() * 0.44 + 8 > this.width ? -1 : 1;
    const anchor = towards < 0 ? "end" : "start";
    return svg("text", { x: x + towards * 8, y, "text-anchor": anchor }, text);
  }

  /** Steps of one style. */
  steps(group) {
    const [{ color, shape, title }] = group;
    const outline = shape === "cross" ? cross : circle;
    const d = group.map((step) => outline(point(step.at, this.lanes.get(step.lane)), step.radius));
    const attributes = { d: d.join(""), "data-color": color, "data-shape": shape };
    return svg("path.step", attributes, title ? svg("title", title) : null);
  }

  tag({ lane, at, tag = "", tagAt = at, tagRow = -1 }) {
    const baseline = this.lanes.get(lane) + unit() * (0.3 + 0.8 * tagRow);
    return svg("text.step-tag", { x: round(tagAt), y: round(baseline) }, tag);
  }
}

function head(from, tip) {
  const angle = Math.atan2(tip.y - from.y, tip.x - from.x);
  const size = unit() * 0.55;
  const corner = (turn) => ({
    x: tip.x - size * Math.cos(angle + turn),
    y: tip.y - size * Math.sin(angle + turn),
  });
  return `M${xy(tip)}L${xy(corner(-0.33))}L${xy(corner(0.33))}z`;
}

function cross({ x, y }, size) {
  const side = round(2 * size);
  return `M${xy({ x: x - size, y: y - size })}l${side} ${side}m0 ${-side}l${-side} ${side}`;
}

function circle({ x, y }, radius) {
  const r = round(radius);
  return `M${xy({ x: x - r, y })}a${r} ${r} 0 1 0 ${2 * r} 0a${r} ${r} 0 1 0 ${-2 * r} 0`;
}
