// A task's page, with its state and the reason for it, its attempts, its live output, and buttons
// to cancel or retry it.

import { element, field, memo, patch, setText } from "/page/dom.js";
import { age, bytes } from "/page/format.js";
import { run } from "/page/run.js";
import { list, number, record, text } from "/page/values.js";
import { Actions, Poller, button, onAction } from "./requests.js";
import { commandOf, duration, link, listAddress, pairs, scheduleLink } from "./table.js";
import { namedTable, stateTag, taskLink, taskTable, time } from "./table.js";

/** The maximum number of characters of output that the page keeps. */
const OUTPUT_LIMIT = 200_000;
/** The maximum number of chunks of output that the page keeps. */
const CHUNKS_LIMIT = 5000;
/** Output is drawn in batches, because each one needs a layout. */
const BATCH_MS = 100;

const isFinished = (task) => !["queued", "running"].includes(task.state);
const spaced = (items) => items.flatMap((item) => [item, " "]);

/** The properties that a task has, as a description list. */
function facts(task) {
  const spec = record(task.spec);
  const target = pairs(record(spec.target).labels).join(", ");
  const limit = `${spec.concurrency ?? 1} at a time with the key ${spec.concurrency_key}`;
  const all = {
    Worker: task.worker && link(listAddress({ worker: task.worker }), text(task.worker)),
    "Exit code": text(task.exit_code),
    Duration: duration(task),
    Submitted: time(task.created_at),
    Started: time(task.started_at),
    Finished: time(task.finished_at),
    Schedule: task.schedule && scheduleLink(task.schedule),
    Step: text(task.step),
    "Planned for": time(task.planned_at),
    "Earliest start": time(spec.start_at),
    "Runs after": spaced(list(spec.after).map((id) => taskLink(id))),
    "Subtask of": task.parent && taskLink(task.parent),
    "Runs on": spec.target === "all" ? "every worker" : target,
    Labels: spaced(pairs(spec.labels).map((label) => link(listAddress({ label }), label))),
    "Attempt limit": spec.at_most_once ? "runs at most once" : text(spec.attempts),
    "Time limit": spec.time_limit_ms && age(spec.time_limit_ms),
    Priority: text(spec.priority),
    Concurrency: spec.concurrency_key && limit,
    Directory: text(spec.directory),
    Variables: Object.keys(record(spec.env)).join(", "),
    Secrets: list(spec.secrets).join(", "),
    "Dropped output": task.dropped_bytes && bytes(task.dropped_bytes),
  };
  const rows = Object.entries(all)
    .filter(([, value]) => value && value.length !== 0)
    .map(([name, value]) =>
      element("div", { "data-key": name }, element("dt", name), element("dd", value)),
    );
  return element("dl.facts", { "data-key": "facts" }, rows);
}

/** The earlier attempts and the current one. */
function attemptsOf(task) {
  const earlier = list(task.attempts).map(record);
  const isListed = task.attempt === 0 || earlier.some((attempt) => attempt.number === task.attempt);
  return isListed ? earlier : [...earlier, { ...task, number: task.attempt }];
}

const attemptTable = (attempts) =>
  namedTable(
    "Attempts",
    ["Attempt", "Worker", "Started", "Duration", "Exit code", "Outcome"],
    attempts.map((attempt) => [
      attempt.number,
      text(attempt.number),
      text(attempt.worker),
      time(attempt.started_at),
      duration(attempt),
      text(attempt.exit_code),
      attempt.state || !attempt.reason
        ? stateTag(attempt.state ?? (attempt.exit_code ? "failed" : "ended"))
        : element("span.wrap", text(attempt.reason)),
    ]),
  );

export class TaskPage {
  constructor(app, id) {
    this.id = id;
    this.actions = new Actions(app);
    this.poller = new Poller(
      () => ["show", "--", id],
      (task) => this.draw(record(task)),
    );
    this.title = element("h2#tasks-title", { tabindex: -1 }, `Task ${id}`);
    this.buttons = element("div.row", { onclick: onAction(({ action }) => this.act(action)) });
    this.details = element("div.stack#tasks-details");
    this.attempt = element("select#tasks-attempt", { onchange: () => this.follow() });
    this.output = new Output();
    const choice = field("Attempt", this.attempt);
    choice.classList.add("inline");
    this.outputSection = element(
      "div.stack",
      { hidden: true },
      element("div.row.between", element("h3", "Output"), choice),
      this.output.element,
    );
    this.element = element("section.stack", element("div.row.between", this.title, this.buttons), [
      this.actions.element,
      this.poller.element,
      this.details,
      this.outputSection,
    ]);
    this.poller.refresh();
  }

  draw(task) {
    const [attempts, subtasks] = [attemptsOf(task), list(task.subtasks).map(record)];
    patch(this.title, `Task ${this.id} `, stateTag(task.state));
    patch(
      this.buttons,
      button("cancel", "Cancel", !isFinished(task)),
      button("retry", "Retry", ["failed", "cancelled"].includes(task.state)),
    );
    const reason = [element("b", task.state === "queued" ? "Why it is waiting: " : "Reason: ")];
    patch(
      this.details,
      task.reason &&
        element("p.reason", { "data-outcome": text(task.state) }, reason, text(task.reason)),
      element("pre", { "data-key": "command" }, commandOf(task.spec).slice(0, OUTPUT_LIMIT)),
      facts(task),
      attempts.length > 0 && attemptTable(attempts),
      subtasks.length > 0 && taskTable("Subtasks", subtasks),
    );
    const option = (value, label) => element("option", { value, "data-key": value }, label);
    const options = attempts.map((attempt) => option(number(attempt.number), text(attempt.number)));
    patch(this.attempt, option(0, "latest"), options);
    this.outputSection.hidden = false;
    this.task = task;
    this.follow();
  }

  /** Follows the chosen attempt, unless its output is already shown. */
  follow() {
    const attempt = Number(this.attempt.value) || number(this.task.attempt);
    if (attempt === this.followed && !this.output.hasFailed) return;
    this.followed = attempt;
    if (attempt === 0) setText(this.output.note, "The task has not started.");
    else this.output.follow(["output", "--follow", `--attempt=${attempt}`, "--", this.id]);
  }

  async act(action) {
    await this.actions.run(async (request) => {
      const { count } = record(await request([action, "--", this.id]));
      if (count === 0) throw new Error(`Task ${this.id} was not changed.`);
      return `Task ${this.id} was ${action === "cancel" ? "cancelled" : "queued again"}.`;
    });
    this.poller.refresh();
  }

  close() {
    this.poller.close();
    this.output.close();
  }
}

/** The tail of an attempt's output. It follows new output unless the user has scrolled up. */
class Output {
  constructor() {
    const attributes = { tabindex: 0, role: "region", "aria-label": "Output", hidden: true };
    this.text = element("pre#tasks-output", attributes);
    this.note = element("p.soft#tasks-output-note");
    this.element = element("div.stack", this.text, this.note);
  }

  async follow(words) {
    this.close();
    this.running = new AbortController();
    const { signal } = this.running;
    this.chunks = [];
    this.size = 0;
    this.hasFailed = false;
    this.isTruncated = false;
    this.status = "Following the output…";
    setText(this.note, this.status);
    const onOutput = (line) => signal.aborted || this.add(line);
    let status = "";
    try {
      await run("tasks", words, { onOutput, signal, isQuiet: true });
      if (this.size === 0) status = "This attempt wrote no output.";
    } catch (error) {
      if (!signal.aborted) this.hasFailed = true;
      status = error.message;
    }
    if (signal.aborted) return;
    this.status = status;
    // After an error, the output of the previous request stays on the page.
    if (this.hasFailed) setText(this.note, status);
    else this.draw();
  }

  add(line) {
    const content = line.progress ? `${text(line.progress)}\n` : text(line.text);
    if (content === "") return;
    const kind = line.progress ? "soft" : record(line.response).error ? "error" : null;
    const end = content.slice(-OUTPUT_LIMIT);
    this.isTruncated ||= end.length < content.length;
    this.chunks.push({ kind, text: end });
    this.size += end.length;
    while (this.size > OUTPUT_LIMIT || this.chunks.length > CHUNKS_LIMIT) {
      this.size -= this.chunks.shift().text.length;
      this.isTruncated = true;
    }
    this.timer ??= setTimeout(() => this.draw(), BATCH_MS);
  }

  draw() {
    clearTimeout(this.timer);
    this.timer = null;
    const box = this.text;
    const isAtEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 8;
    const span = (chunk) =>
      memo(chunk, [], () => element("span", { class: chunk.kind }, chunk.text));
    patch(box, this.chunks.map(span));
    box.hidden = this.chunks.length === 0;
    if (isAtEnd) box.scrollTop = box.scrollHeight;
    const truncation = "Only the end is shown. Run `ensemble tasks output` to see the rest. ";
    setText(this.note, (this.isTruncated ? truncation : "") + this.status);
  }

  close() {
    clearTimeout(this.timer);
    this.timer = null;
    this.running?.abort();
  }
}
