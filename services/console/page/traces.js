// Shows a filterable list of received traces, newest first, or the single trace whose id is in the
// URL.

import { fetchJson } from "/page/http.js";
import { element, field, lead, page, patch, setText } from "/page/dom.js";
import { bytes, clock, count, truncate, some, span } from "/page/format.js";
import { byName, list, number, record, text } from "/page/values.js";
import { Waterfall, exportTraces, serviceDot } from "./waterfall.js";

const REFRESH_MS = 2000;

export class TracesView {
  constructor(app) {
    this.app = app;
    this.service = element("select#trace-service", element("option", { value: "" }, "all"));
    this.names = element("datalist#trace-nodes");
    this.node = element("input#trace-node", {
      type: "search",
      list: "trace-nodes",
      autocomplete: "off",
      spellcheck: "false",
    });
    this.text = element("input#trace-text", {
      type: "search",
      autocomplete: "off",
      spellcheck: "false",
    });
    this.minDuration = element("input#trace-min-duration", {
      type: "number",
      min: 0,
      step: "any",
      inputmode: "decimal",
    });
    this.errors = element("input#trace-errors", { type: "checkbox" });
    this.auto = element("input#trace-auto", { type: "checkbox", checked: true });
    this.export = element(
      "button#traces-export",
      { type: "button", onclick: () => exportTraces(this.query(), "traces.json", this.errorText) },
      "Export as OTLP JSON",
    );
    this.stats = element("p.soft.numbers#trace-stats");
    this.sample = element("p.soft#trace-sample", { hidden: true });
    this.errorText = element("p.error#trace-error", { role: "alert" });
    this.rows = element("ol.traces#trace-list");
    this.empty = element("div.empty#traces-empty");
    const filter = element(
      "form.row.fields#trace-filters",
      {
        role: "search",
        onsubmit: (event) => {
          event.preventDefault();
          this.load();
        },
      },
      field("Service", this.service),
      field("Node", this.node),
      this.names,
      field("Text", this.text),
      field("Minimum (ms)", this.minDuration),
      element("label.check", this.errors, "errors only"),
      element("label.check", this.auto, "refresh"),
      this.export,
    );
    for (const each of [this.service, this.errors])
      each.addEventListener("change", () => this.load());
    for (const each of [this.node, this.text, this.minDuration]) {
      each.addEventListener("input", () => {
        clearTimeout(this.typing);
        this.typing = setTimeout(() => this.load(), 250);
      });
    }
    this.listView = element(
      "div.stack",
      filter,
      this.errorText,
      this.sample,
      this.empty,
      this.rows,
      this.stats,
    );
    this.waterfall = new Waterfall(app);
    this.lead = lead(
      "A trace shows how a request moved through the processes. ",
      "A span is one step, such as sending a message or handling it.",
    );
    this.element = page("Traces", this.lead, this.listView, this.waterfall.element);
    this.heading = this.element.firstElementChild;
    this.services = new Set();
    this.timer = setInterval(() => {
      if (this.id === "" && this.auto.checked && !document.hidden) this.load();
    }, REFRESH_MS);
  }

  route(rest) {
    const isList = rest.startsWith("?") || rest === "";
    this.id = isList ? "" : rest;
    this.listView.hidden = !isList;
    this.lead.hidden = !isList;
    this.heading.hidden = !isList;
    if (isList) {
      const query = new URLSearchParams(rest);
      const service = query.get("service");
      if (service !== null) {
        this.addServices([service]);
        this.service.value = service;
        this.node.value = query.get("node") ?? "";
      }
      this.waterfall.close();
      this.load();
    } else {
      this.waterfall.open(this.id);
    }
  }

  query() {
    const query = new URLSearchParams();
    if (this.service.value) query.set("service", this.service.value);
    if (this.node.value.trim()) query.set("node", this.node.value.trim());
    if (this.text.value.trim()) query.set("text", this.text.value.trim());
    if (Number(this.minDuration.value) > 0) query.set("min_ms", this.minDuration.value);
    if (this.errors.checked) query.set("errors", "1");
    return query;
  }

  addServices(names) {
    for (const name of names) {
      if (name === "" || this.services.has(name)) continue;
      this.services.add(name);
      this.service.append(element("option", { value: name }, truncate(name, 40)));
    }
  }

  /** Suggests the nodes with the selected role. */
  suggest(nodes) {
    const role = this.service.value;
    const fit = nodes.filter((each) => role === "" || each.role === role);
    const names = [...new Set(fit.map((each) => each.name))].sort(byName);
    const options = names.map((name) => element("option", { value: name }));
    patch(this.names, options);
  }

  async load() {
    this.abort?.abort();
    this.abort = new AbortController();
    const query = this.query();
    const filtered = query.size > 0;
    query.set("limit", "100");
    try {
      const found = record(await fetchJson(`/traces?${query}`, this.abort.signal));
      setText(this.errorText, "");
      const traces = list(found.traces)
        .map(record)
        .filter((each) => text(each.trace_id) !== "");
      const nodes = [...this.app.state.nodes.values()];
      this.addServices(nodes.map((each) => each.role));
      this.suggest(nodes);
      this.addServices(traces.flatMap((each) => list(each.services).map((name) => text(name))));
      const longest = Math.max(1, ...traces.map((trace) => number(trace.duration_us)));
      const rows = traces.map((trace) => row(trace, longest));
      patch(this.rows, rows);
      this.showEmpty(traces.length === 0, filtered);
      this.showSample(traces.reduce((sum, each) => sum + number(each.skipped), 0));
      this.showStats(record(found.stats));
    } catch (error) {
      if (error.name !== "AbortError") setText(this.errorText, error.message);
    }
  }

  showEmpty(isEmpty, filtered) {
    this.empty.hidden = !isEmpty;
    const hint = [
      element("h2", "No traces received yet"),
      element("p", "A process sends its spans to this console if you start it with:"),
      element("pre", `ENSEMBLE_CONSOLE_URL=http://${location.hostname || "HOST"}:4317`),
      element("p.soft", "Then run a command, and its trace will appear here."),
    ];
    patch(this.empty, isEmpty && (filtered ? element("p", "No trace matches the filters.") : hint));
  }

  showSample(skipped) {
    this.sample.hidden = skipped === 0;
    setText(
      this.sample,
      `This list is a sample that omits ${some(skipped, "untraced request")}. ` +
        "To trace them all, start the system with OTEL_TRACES_SAMPLER=parentbased_always_on.",
    );
  }

  showStats(stats) {
    setText(
      this.stats,
      `${count(stats.received)} spans received, ` +
        `${count(stats.kept)} kept (${bytes(stats.bytes)}), ` +
        `${count(stats.dropped)} dropped, ${count(stats.invalid)} invalid`,
    );
  }

  update(app) {
    if (this.id !== "") this.waterfall.update(app);
  }

  close() {
    clearInterval(this.timer);
    clearTimeout(this.typing);
    this.abort?.abort();
    this.waterfall.close();
  }
}

/** `longest` is the duration of the longest trace in the list, which gets a full-width bar. */
function row(trace, longest) {
  const id = text(trace.trace_id);
  const name = text(trace.name, "?");
  const origin = ` ${truncate(trace.service, 30)} ${truncate(trace.node, 14)}`.trimEnd();
  const width = `${Math.max(1, (number(trace.duration_us) / longest) * 100)}%`;
  const services = list(trace.services)
    .map((service) => text(service))
    .filter(Boolean);
  const link = element(
    "a",
    { href: `#/traces/${encodeURIComponent(id)}`, "data-trace": id },
    element("time.numbers.soft", clock(trace.start, true)),
    element(
      "span.trace-name",
      element("b", { title: name }, truncate(name.split("/").at(-1) || name, 60)),
      element("span.soft", origin),
    ),
    element("span.services", services.slice(0, 8).map(serviceDot)),
    element(
      "span.numbers.soft",
      some(trace.spans, "span"),
      trace.complete === false && ", incomplete",
    ),
    element("span.error.numbers", number(trace.errors) > 0 && some(trace.errors, "error")),
    element(
      "span.took",
      element("span.numbers", span(trace.duration_us)),
      element("i.took-bar", { style: { width } }),
    ),
  );
  return element("li", { "data-key": id }, link);
}
