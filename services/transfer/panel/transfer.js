// Draws each transfer as it runs: its bytes and losses over time, and its rate and window.

import { Sequence, sequenceLegend } from "./sequence.js";
import { Keyed, element, set, svg } from "/page/dom.js";
import { bytes, count } from "/page/format.js";
import { nodesOf } from "/page/state.js";
import { list, number, record, text } from "/page/values.js";

/** The number of samples in a chart. */
const SAMPLES = 120;
const [WIDTH, HEIGHT] = [480, 64];

export class Drawing {
  constructor() {
    this.rows = new Keyed(
      element("div.stack#transfers"),
      () => new Row(),
      (row, view) => row.update(view, this.now),
    ).inOrder();
    this.none = element("p.soft", "No transfer has run yet. Start one with ");
    this.none.append(element("code", "ensemble transfer put FILE"), ".");
    this.legend = sequenceLegend({ hasPackets: false });
    this.element = element("div.stack", this.none, this.rows.parent, this.legend);
  }

  update(app, jumped) {
    // A jump in time would leave a gap in the samples.
    if (jumped) this.rows.reset();
    const transfers = nodesOf(app.state, "transfer").flatMap((node) => {
      const view = record(node.view);
      const all = [...list(view.transfers), ...list(view.recent)].map(record);
      return all.map((each) => [`${node.key} ${text(each.id)}`, each]);
    });
    this.now = app.now;
    this.rows.show(transfers);
    this.legend.hidden = transfers.length === 0;
    this.none.hidden = transfers.length > 0;
  }
}

/** One transfer. */
class Row {
  constructor() {
    this.samples = [];
    this.title = element("h3");
    this.bar = element("progress", { max: 1 });
    this.facts = element("p.soft.numbers");
    this.window = line("window");
    this.rate = line("rate");
    this.sequence = new Sequence();
    this.chart = svg(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, width: WIDTH, height: HEIGHT, role: "img" },
      this.window,
      this.rate,
    );
    this.charts = element("div.sequences", this.sequence.element, this.chart);
    this.node = element("section", this.title, this.bar, this.facts, this.charts);
  }

  update(view, now) {
    const [done, size] = [number(view.done), number(view.size)];
    const isRunning = view.state === "running";
    const last = this.samples.at(-1);
    this.began ??= now;
    if ((isRunning || last) && last?.done !== done) {
      this.samples.push({
        time: now - this.began,
        done,
        rate: number(view.rate),
        window: number(view.cwnd),
        lost: number(view.lost),
      });
      if (this.samples.length > SAMPLES) this.samples.shift();
    }
    this.title.textContent =
      `${text(view.name)} ${view.is_upload ? "from" : "to"} ${text(view.peer)}` +
      (isRunning ? "" : `: ${text(view.state)}`);
    this.bar.value = view.state === "done" || size === 0 ? 1 : done / size;
    this.facts.textContent =
      `${bytes(done)} of ${bytes(size)} · ${bytes(view.rate)}/s · window ${bytes(view.cwnd)}, ` +
      `${bytes(view.in_flight)} in flight · RTT ${number(view.smoothed_rtt_us) / 1000} ms · ` +
      `${count(view.lost)} of ${count(view.sent)} packets lost` +
      (number(view.max_datagram_size) > 0
        ? ` · datagrams of ${number(view.max_datagram_size)} bytes`
        : "");
    this.draw(size);
  }

  /** The rate and the window each fill the height of their chart. */
  draw(size) {
    this.charts.hidden = this.samples.length < 2;
    if (this.charts.hidden) return;
    const points = (name) => {
      const max = Math.max(1, ...this.samples.map((sample) => sample[name]));
      return this.samples
        .map((sample, at) => `${xOf(at)},${HEIGHT - (sample[name] / max) * (HEIGHT - 4)}`)
        .join(" ");
    };
    set(this.rate, { points: points("rate") });
    set(this.window, { points: points("window") });
    set(this.chart, { "aria-label": "Rate and window over time" });
    const progress = this.samples.map(({ time, done }) => [time, done]);
    const losses = progress.filter((_, at) => this.samples[at].lost > this.samples[at - 1]?.lost);
    this.sequence.update({ size, from: progress[0][0], to: progress.at(-1)[0], progress, losses });
  }
}

const xOf = (at) => (at * WIDTH) / (SAMPLES - 1);

const line = (name) =>
  svg("polyline", {
    fill: "none",
    stroke: name === "rate" ? "var(--accent)" : "var(--soft)",
    "stroke-width": name === "rate" ? 2 : 1,
  });
