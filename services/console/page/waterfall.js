// Shows one trace as a waterfall: its tree of spans over time, the details of the selected span,
// and the trace's path through the nodes.

import { fetchBlob, fetchJson } from "/page/http.js";
import { element, memo, patch, saveFile, setText } from "/page/dom.js";
import { clock, count, truncate, some, span as duration, words } from "/page/format.js";
import { HOP_MS } from "/page/flights.js";
import { wire } from "/page/flow.js";
import { Tiles } from "./live.js";
import { extent, nodeOf, path, tree } from "/page/spans.js";
import { sleep } from "./stream.js";
import { list, record, text } from "/page/values.js";

const COLORS = 8;
const ROWS = 400;
const FRESH_MS = 10_000;

/** A service's color. The console appears in most traces, so it has a color to itself. */
function color(service) {
  if (service === "console") return "var(--s0)";
  let sum = 0;
  for (const letter of text(service)) sum = (sum * 31 + letter.codePointAt(0)) % 9973;
  return `var(--s${1 + (sum % (COLORS - 1))})`;
}

export const serviceDot = (service) =>
  element("i.service", { style: { background: color(service) }, title: service });

/**
 * The sender's and receiver's spans have the same name, so this marks the sender's with an arrow.
 */
function destination({ id, kind, name, attributes }, spans) {
  if (kind !== "client" && kind !== "producer") return "";
  if (text(name).endsWith(` to ${text(attributes["ensemble.peer"])}`)) return " →";
  const receiver = spans.find((each) => each.parent === id)?.node;
  return ` → ${truncate(text(receiver ?? attributes["ensemble.peer"]), 14)}`.trimEnd();
}

/** Downloads the traces that match a query, or shows in `errorText` why it cannot. */
export async function exportTraces(query, name, errorText) {
  try {
    saveFile(name, await fetchBlob(`/traces.otlp?${query}`));
  } catch (error) {
    setText(errorText, error.message);
  }
}

export class Waterfall {
  constructor(app) {
    this.app = app;
    this.overview = new Tiles(app, "trace-overview");
    this.heading = element("h1#trace-title", { tabindex: "-1" }, "Trace");
    this.lead = element("p.lead.numbers#trace-lead");
    this.export = element("button#trace-export", "Export as OTLP JSON");
    this.export.onclick = () =>
      exportTraces(`text=${encodeURIComponent(this.id)}`, `trace-${this.id}.json`, this.errorText);
    this.services = element("ul.legend", { "aria-label": "Services" });
    this.axis = element("div.axis.numbers.soft", { "aria-hidden": "true" });
    this.rows = element("ol.waterfall#waterfall");
    this.detail = element("section.span-detail#span-detail", { "aria-label": "Selected span" });
    this.errorText = element("p.error", { role: "alert" });
    this.again = element(
      "button.quiet#trace-play",
      { onclick: () => this.fly() },
      "Replay the path",
    );
    this.element = element(
      "div.stack",
      { hidden: true },
      element("p", element("a", { href: "#/traces" }, "← All traces")),
      this.heading,
      this.lead,
      this.errorText,
      element("div.row.between", this.services, element("div.row", this.again, this.export)),
      element("div.waterfall-columns", element("div.scroll", this.axis, this.rows), this.detail),
      element("h2", "Path through the nodes"),
      this.overview.element,
    );
    this.rows.addEventListener("keydown", (event) => {
      const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
      if (!step) return;
      event.preventDefault();
      const all = [...this.rows.querySelectorAll("button")];
      all[all.indexOf(document.activeElement) + step]?.focus();
    });
  }

  async open(id) {
    this.close();
    this.element.hidden = false;
    this.id = id;
    const { signal } = (this.abort = new AbortController());
    setText(this.errorText, "");
    setText(this.heading, "Trace");
    setText(this.lead, "Waiting for spans…");
    // Spans are sent in batches and arrive some seconds after the response.
    for (let attempt = 0; attempt < 20 && !signal.aborted; attempt += 1) {
      try {
        const response = await this.app.history.stream.retry(
          () => fetchJson(`/traces/${encodeURIComponent(id)}`, signal),
          (error) => setText(this.errorText, error.message),
        );
        if (signal.aborted) return;
        setText(this.errorText, "");
        if (response === null && attempt >= 12) {
          setText(
            this.lead,
            "This trace has no spans. They never arrived, or were dropped to make room.",
          );
          return;
        }
        if (response !== null) {
          const trace = record(response);
          const total = list(trace.spans).length;
          if (total !== this.total) this.show(trace);
          this.total = total;
          if (trace.complete !== false && !this.isFresh()) return;
        }
      } catch (error) {
        if (signal.aborted) return;
        setText(this.lead, "");
        setText(this.errorText, error.message);
        return;
      }
      await sleep(700);
    }
  }

  /** Whether the trace ended so recently that spans may still arrive. */
  isFresh() {
    const { from, took } = extent(this.spans);
    return Math.abs(Date.now() - (from + took / 1000)) < FRESH_MS;
  }

  show(trace) {
    this.spans = tree(trace.spans);
    const range = extent(this.spans);
    const root = this.spans[0];
    const errors = this.spans.filter((each) => each.error !== null).length;
    setText(
      this.heading,
      root ? truncate(root.name.split("/").at(-1) || root.name, 80) : "An empty trace",
    );
    setText(
      this.lead,
      [
        duration(range.took),
        some(this.spans.length, "span"),
        root && clock(root.start, true),
        errors > 0 && `${errors} with errors`,
        trace.complete === false && "incomplete: some spans are missing",
        truncate(this.id, 40),
      ]
        .filter(Boolean)
        .join(" · "),
    );
    const services = [...new Set(this.spans.map((each) => each.service))];
    const entry = (service) => element("li", serviceDot(service), truncate(service, 40));
    patch(this.services, services.slice(0, 12).map(entry));
    const tick = (part) =>
      element("span", { style: { left: `${part * 100}%` } }, duration(range.took * part));
    patch(this.axis, [0, 0.25, 0.5, 0.75, 1].map(tick));
    const more = this.spans.length - ROWS;
    patch(
      this.rows,
      this.spans.slice(0, ROWS).map((span) => memo(span, [], () => this.row(span, range))),
      more > 0 && element("li.soft", `Export the trace to see ${count(more)} more spans.`),
    );
    this.fly();
  }

  row(each, range) {
    const bar = element("i.bar", { style: { background: color(each.service) } });
    const begin = ((each.start - range.from) * 1000) / range.took;
    const part = each.took / range.took;
    bar.style.left = `${begin * 100}%`;
    bar.style.width = `${Math.max(0.2, part * 100)}%`;
    const timeLabel = element("span.bar-time.numbers", duration(each.took));
    if (begin + part < 0.82) timeLabel.style.left = `calc(${(begin + part) * 100}% + 6px)`;
    else if (begin > 0.18) timeLabel.style.right = `calc(${(1 - begin) * 100}% + 6px)`;
    else {
      timeLabel.style.right = `calc(${(1 - begin - part) * 100}% + 6px)`;
      timeLabel.classList.add("inside");
    }
    const arrow = destination(each, this.spans);
    const name = element(
      "span.span-name",
      serviceDot(each.service),
      element("b", each.node === null ? each.service : each.node),
      ` ${each.name.split("/").at(-1) || each.name}${arrow}`,
      each.orphan ? element("span.tag", "parent missing") : null,
      each.error === null ? null : element("span.tag.bad", "error"),
    );
    name.style.paddingInlineStart = `${Math.min(each.depth, 14) * 0.6}rem`;
    const label = `${each.service} ${each.node ?? ""} ${each.name}${arrow}`;
    const button = element(
      "button.span-row",
      {
        "data-span": each.id,
        "data-error": each.error !== null,
        "aria-pressed": "false",
        "aria-label": `${label}, ${duration(each.took)}${each.error === null ? "" : ", error"}`,
        onclick: () => this.showDetail(each, button),
      },
      name,
      element("span.lane", bar, timeLabel),
    );
    return element("li", button);
  }

  showDetail(each, button) {
    for (const one of this.rows.querySelectorAll('[aria-pressed="true"]'))
      one.setAttribute("aria-pressed", "false");
    button.setAttribute("aria-pressed", "true");
    const key = nodeOf(each, this.app.state);
    const pair = (name, value) => element("div.leaf", element("dt", name), element("dd", value));
    const eventRow = ({ at, name }) =>
      element(
        "li",
        element("time.numbers.soft", clock(at, true)),
        element("span", text(name, "?")),
      );
    patch(
      this.detail,
      element("h2", truncate(each.name, 120)),
      each.error !== null && element("p.error", each.error),
      element(
        "div.tree",
        element(
          "dl",
          pair("service", each.service),
          pair("node", each.node ?? "unknown"),
          pair("kind", words(each.kind) || "unknown"),
          pair("start", clock(each.start, true)),
          pair("took", duration(each.took)),
          pair("span", each.id),
          Object.entries(each.attributes)
            .slice(0, 60)
            .map(([name, value]) => pair(name, text(value, JSON.stringify(value) ?? ""))),
        ),
      ),
      each.events.length > 0 && element("h3", "Events"),
      element("ol.feed", each.events.slice(0, 60).map(eventRow)),
      key !== null &&
        element(
          "button#span-node",
          { "data-key": key, onclick: () => this.app.choose(key) },
          `Open ${key}`,
        ),
    );
  }

  update(app) {
    if (this.element.hidden || !this.spans) return;
    const hops = path(this.spans, app.state)
      .slice(0, 120)
      .map(([from, to, , depth]) => [app.state.nodes.get(from), app.state.nodes.get(to), depth]);
    const bySystem = Map.groupBy(hops, ([, to]) => to.system);
    this.overview.update([...bySystem.keys()], false);
    for (const [system, own] of bySystem) {
      const picture = this.overview.pictures.get(system);
      if (!picture?.scene) continue;
      const lines = [];
      for (const [from, to, depth] of own.filter(([sender]) => sender?.system === system)) {
        const [start, end] = [from, to].map((node) => picture.scene.places.get(node.name));
        lines.push(wire(start, end));
        if (!this.flown.has(system))
          picture.fly("request", [start, end], { after: depth * HOP_MS });
      }
      patch(picture.path, lines);
      this.flown.add(system);
    }
  }

  /** Animates the path in each system as soon as its drawing has loaded. */
  fly() {
    this.flown = new Set();
    this.app.draw(false);
  }

  close() {
    this.abort?.abort();
    this.total = -1;
    this.spans = null;
    this.element.hidden = true;
    for (const each of [this.overview.element, this.services, this.axis, this.rows]) patch(each);
    patch(this.detail, element("p.soft", "Select a span to see its attributes."));
  }
}
