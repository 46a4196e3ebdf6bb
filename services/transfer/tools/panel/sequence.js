// Draws a transfer's time-sequence diagram, which plots file offsets against time.

import { element, legend, patch, set, setText, svg, unit, widthOf } from "/page/dom.js";
import { age, count } from "/page/format.js";

/** Above this many packets, there is no space for their numbers. */
const LABELS_LIMIT = 14;

export class Sequence {
  constructor() {
    this.picture = svg("svg.sequence", {
      role: "img",
      "aria-label": "The bytes of the file over time, with losses and retransmissions",
    });
    this.title = element("h3");
    this.element = element("section", this.title, this.picture);
  }

  /**
   * Draws a file of `size` bytes from time 0 until `to`, in milliseconds.
   * - `progress`: the bytes that have arrived in order, as [time, bytes].
   * - `losses`: lost datagrams whose bytes are not known, as [time, bytes].
   * - `packets`: {sent, ended, offset, length, label, isLost, isRepeated}.
   */
  update({ title, size, to, progress, losses, packets }) {
    const rem = unit();
    const [width, height] = [Math.max(rem * 10, widthOf(this.element)), rem * 11];
    const [left, right, top, bottom] = [rem * 3.8, width - rem, rem * 0.6, height - rem * 1.3];
    const x = (time) => left + ((right - left) * time) / (to || 1);
    const y = (bytes) => bottom - ((bottom - top) * bytes) / (size || 1);
    const cross = (time, bytes) =>
      svg("path.sequence-loss", { d: `M${x(time) - 4} ${y(bytes) - 4}l8 8m0 -8l-8 8` });
    const tick = (at, anchor, words) => svg("text", { ...at, "text-anchor": anchor }, words);
    const [ticksX, ticksY] = [left - rem * 0.3, height - rem * 0.2];
    const steps = progress.map(([time, bytes], at) =>
      at === 0 ? `M${x(time)} ${y(bytes)}` : `H${x(time)}V${y(bytes)}`,
    );
    const bar = ({ sent, ended, offset, length, label, isLost, isRepeated }) => {
      const [middle, thickness] = [offset + length / 2, (y(offset) - y(offset + length)) * 0.7];
      const hasLabel = packets.length <= LABELS_LIMIT && !isRepeated && thickness > rem * 0.55;
      return [
        svg("path.sequence-packet", {
          d: `M${x(sent)} ${y(middle)}H${Math.max(x(ended), x(sent) + 2)}`,
          "stroke-width": Math.max(1, Math.min(thickness, rem * 0.8)),
          "data-kind": isLost ? "lost" : isRepeated ? "repeated" : "first",
        }),
        isLost ? cross(ended, middle) : [],
        hasLabel && x(sent) - left > rem * 0.45 * (label.length + 1)
          ? tick({ x: x(sent) - 3, y: y(middle), dy: "0.35em" }, "end", label)
          : [],
      ];
    };
    set(this.picture, { viewBox: `0 0 ${width} ${height}`, height });
    setText(this.title, title);
    patch(
      this.picture,
      svg("path.sequence-axes", { d: `M${left} ${top}V${bottom}H${right}` }),
      tick({ x: ticksX, y: top, dy: "0.35em" }, "end", decimalBytes(size)),
      tick({ x: ticksX, y: bottom, dy: "0.35em" }, "end", "0"),
      tick({ x: left, y: ticksY }, "start", duration(0)),
      tick({ x: right, y: ticksY }, "end", duration(to)),
      svg("path.sequence-progress", { d: steps.join("") }),
      packets.map(bar),
      losses.map(([time, bytes]) => cross(time, bytes)),
    );
  }
}

const decimalBytes = (size) => (size < 1e6 ? `${count(size / 1000)} kB` : `${count(size)}B`);

export const duration = (ms) => (ms < 10_000 ? `${Math.round(ms)} ms` : age(ms));

export const sequenceLegend = () =>
  legend([
    ["data in flight", { class: "block sequence-packet", "data-kind": "first" }],
    ["retransmitted", { class: "block sequence-packet", "data-kind": "repeated" }],
    [[element("b.sequence-loss", "×"), "lost"]],
    ["received in order", { class: "line-progress" }],
  ]);
