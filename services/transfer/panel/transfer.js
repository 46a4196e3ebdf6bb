// Draws each transfer as it runs: its progress, and its rate, window and losses over time.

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
      (row, view) => row.update(view),
    ).inOrder();
    this.none = element("p.soft", "No transfer has run yet. Start one with ");
    this.none.append(element("code", "ensemble transfer put FILE"), ".");
    this.element = element("div", this.none, this.rows.parent);
  }

  update(app, jumped) {
    // A jump in time would leave a gap in the samples.
    if (jumped) this.rows.reset();
    const transfers = nodesOf(app.state, "transfer").flatMap((node) => {
      const view = record(node.view);
      const all = [...list(view.transfers), ...list(view.recent)].map(record);
      return all.map((each) => [`${node.key} ${text(each.id)}`, each]);
    });
    this.rows.show(transfers);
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
    this.losses = svg("g", { stroke: "var(--bad)" });
    this.chart = svg(
      "svg",
      { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, width: WIDTH, height: HEIGHT, role: "img" },
      this.window,
      this.rate,
      this.losses,
    );
    this.node = element("section", this.title, this.bar, this.facts, this.chart);
  }

  update(view) {
    const [done, size] = [number(view.done), number(view.size)];
    const isRunning = view.state === "running";
    const last = this.samples.at(-1);
    if (isRunning && last?.done !== done) {
      this.samples.push({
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
    this.draw();
  }

  /** Each curve fills the height of the chart. A tick at the bottom marks a packet loss. */
  draw() {
    const points = (name) => {
      const max = Math.max(1, ...this.samples.map((sample) => sample[name]));
      return this.samples
        .map((sample, at) => `${xOf(at)},${HEIGHT - (sample[name] / max) * (HEIGHT - 4)}`)
        .join(" ");
    };
    set(this.rate, { points: points("rate") });
    set(this.window, { points: points("window") });
    const lost = this.samples.flatMap((sample, at) =>
      at > 0 && sample.lost > this.samples[at - 1].lost ? [`M${xOf(at)} ${HEIGHT}v-8`] : [],
    );
    this.losses.replaceChildren(svg("path", { d: lost.join("") }));
    this.chart.toggleAttribute("hidden", this.samples.length < 2);
    set(this.chart, { "aria-label": "Rate and window over time, with the losses below" });
  }
}

const xOf = (at) => (at * WIDTH) / (SAMPLES - 1);

const line = (name) =>
  svg("polyline", {
    fill: "none",
    stroke: name === "rate" ? "var(--accent)" : "var(--soft)",
    "stroke-width": name === "rate" ? 2 : 1,
  });
