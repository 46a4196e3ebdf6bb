// The command line under a drawing, and the output of all commands that the page runs.

import { element, patch, setText } from "/page/dom.js";
import { span } from "/page/format.js";
import { ReportedFailure, joined, run, split } from "/page/run.js";
import { record, text } from "/page/values.js";

/** The maximum number of output lines to keep. */
const LINES_LIMIT = 500;
/** Browsers allow six connections per server, and the event stream and fault requests need two. */
const RUNNING_LIMIT = 4;
const CANCELED = "Stopped waiting. A request that was already sent may still take effect.";

export class Terminal {
  /** Commands that do not start with `ensemble` go to `system`, which may be empty. */
  constructor(app, system) {
    this.app = app;
    this.system = system;
    /** @type {Set<AbortController>} */
    this.running = new Set();
    /** Returns the files of a typed command, in base64 by their names. */
    this.files = async () => ({});
    this.line = element("input#command-line", {
      "aria-label": "Command line",
      placeholder: `ensemble ${system || "SYSTEM"} …`,
      autocomplete: "off",
      spellcheck: "false",
    });
    this.button = element("button#run", { type: "submit" }, "Run");
    this.output = element("pre#command-output", {
      role: "log",
      "aria-label": "Output",
      tabindex: "0",
      hidden: true,
    });
    this.footer = element("span.soft.numbers#command-outcome");
    this.element = element(
      "form.terminal#commands",
      {
        onsubmit: (event) => {
          event.preventDefault();
          this.submit();
        },
      },
      element("div.row", this.line, this.footer, this.button),
      this.output,
    );
  }

  /** Writes a command of the system into the command line. */
  fill(words) {
    this.line.value = joined(["ensemble", this.system, ...words]);
  }

  /** Writes a whole command into the command line, and runs it. */
  async runLine(line) {
    this.line.value = line;
    const [, system, ...words] = split(line);
    const controller = new AbortController();
    await this.attempt(controller, () => this.run(words, { system, signal: controller.signal }));
  }

  /** Runs the command line, or cancels it if it is running. */
  async submit() {
    if (this.typed) return this.typed.abort();
    const words = split(this.line.value);
    if (words.includes("--volumes") && !confirm("This deletes the data for good. Continue?"))
      return;
    // After `cargo run`, the suggested commands begin with the program's path.
    const system = /ensemble(\.exe)?$/.test(words[0]) ? words.splice(0, 2)[1] : this.system;
    const typed = (this.typed = new AbortController());
    setText(this.button, "Cancel");
    await this.attempt(typed, async () => {
      if (!system) throw new Error("Start the command with `ensemble`, as in `ensemble ps`.");
      await this.run(words, { system, signal: typed.signal, files: await this.files() });
    });
    this.typed = null;
    setText(this.button, "Run");
  }

  /** Runs `work` and prints its error. The output is cleared unless other work still prints. */
  async attempt(controller, work) {
    if (this.running.size === 0) patch(this.output);
    setText(this.footer, "");
    try {
      if (!this.app.live) throw new Error("You are viewing the past. Go live to run commands.");
      if (this.running.size >= RUNNING_LIMIT)
        throw new Error(
          `${RUNNING_LIMIT} commands are already running. Wait for one or cancel it.`,
        );
      this.running.add(controller);
      await work();
    } catch (error) {
      if (error.name === "AbortError") this.print(CANCELED, "soft");
      else if (!(error instanceof ReportedFailure)) this.print(error.message, "error");
    } finally {
      this.running.delete(controller);
      // The box stays open between two commands that print, so that the drawing keeps its size.
      this.output.hidden = !this.output.hasChildNodes();
    }
  }

  run(words, { system = this.system, signal, files = {} }) {
    let response = null;
    const onOutput = (output) => {
      if (text(output.text)) response = this.print(output.text);
      if (typeof output.progress === "string") this.print(output.progress, "soft");
      if (!output.done) return;
      // Remarks that follow the response, such as a detour, must not push it out of view.
      if (response) this.scrollTo(response);
      this.showOutcome(record(output.done));
    };
    return run(system, words, { files, signal, onOutput });
  }

  showOutcome({ took_us, trace_id, problem }) {
    const tag = problem && element(problem === "failed" ? "b.tag.bad" : "b.tag.warn", problem);
    const href = text(trace_id) && `#/traces/${encodeURIComponent(trace_id)}`;
    const link = href && element("a", { href, "data-trace": trace_id }, "Show the trace");
    patch(this.footer, tag, ` took ${span(took_us)} `, link);
  }

  /** Appends a line, and returns its element. */
  print(line, kind) {
    const printed = element("span", { class: kind }, `${line}\n`);
    this.output.append(printed);
    this.output.hidden = false;
    while (this.output.childNodes.length > LINES_LIMIT) this.output.firstChild.remove();
    this.scrollTo(printed);
    return printed;
  }

  /** Shows the beginning of a piece of output, once per screen frame. */
  scrollTo(printed) {
    cancelAnimationFrame(this.scrolling);
    this.scrolling = requestAnimationFrame(() => {
      // The box grows with its output up to a limit, and does not shrink again.
      const { scrollHeight, offsetHeight, clientHeight, style } = this.output;
      style.setProperty("--needed", `${scrollHeight + offsetHeight - clientHeight}px`);
      this.output.scrollTop = printed.previousSibling ? printed.offsetTop : 0;
    });
  }

  /** Cancels the running commands. */
  close() {
    for (const controller of this.running) controller.abort();
  }
}
