// The commands of a system, from the same definitions as in a terminal: a command line that can be
// edited, a form that fills it, and examples.

import { element, field, setText } from "./dom.js";
import { span } from "./format.js";
import { joined, run, split } from "./run.js";
import { list, record, text } from "./values.js";

/** The most lines of output that are kept. */
const LINES_LIMIT = 500;

export class Commands {
  constructor(app, system, commands, examples) {
    this.app = app;
    this.system = system;
    this.choice = element(
      "select#command",
      { onchange: () => this.show() },
      commands.map((each, index) => {
        // A system can have a command without a name of its own.
        const parts = [list(each.path).join(" "), text(each.about)].filter(Boolean);
        return element("option", { value: index }, parts.join(": "));
      }),
    );
    this.commands = commands;
    this.fields = element("div.row.fields");
    this.line = element("input#command-line", {
      required: true,
      autocomplete: "off",
      spellcheck: "false",
    });
    this.button = element("button#run.primary", { type: "submit" }, "Run");
    this.output = element("pre#command-output", { role: "status", tabindex: "0" });
    this.footer = element("p.soft.numbers");
    this.element = element(
      "form",
      {
        class: "command",
        id: "commands",
        // A command line can be run while the fields of the form are empty.
        novalidate: true,
        oninput: (event) => event.target !== this.line && this.fill(),
        onsubmit: (event) => {
          event.preventDefault();
          this.submit();
        },
      },
      element("h3", "Commands"),
      field("Command", this.choice),
      this.fields,
      field("Command line, as in a terminal", this.line),
      element(
        "div.row",
        this.button,
        examples.map((example) =>
          element(
            "button.quiet",
            { type: "button", onclick: () => this.try(example) },
            example.split(" ").slice(2).join(" "),
          ),
        ),
      ),
      this.output,
      this.footer,
    );
    this.show();
  }

  try(example) {
    this.line.value = example;
    if (!this.running) this.submit();
  }

  /** Shows the fields of the chosen command. */
  show() {
    const command = record(this.commands[this.choice.value]);
    this.inputs = list(command.arguments).map((each) => new Input(record(each)));
    this.fields.replaceChildren(...this.inputs.map((each) => each.element));
    this.output.replaceChildren();
    setText(this.footer, "");
    this.fill();
  }

  words() {
    const command = record(this.commands[this.choice.value]);
    const options = this.inputs.filter((each) => each.option);
    const rest = this.inputs.filter((each) => !each.option).flatMap((each) => each.words());
    // Arguments after `--` are never parsed as options.
    const positionals = rest.some((word) => word.startsWith("-")) ? ["--", ...rest] : rest;
    return [...list(command.path), ...options.flatMap((each) => each.words()), ...positionals];
  }

  /** Updates the command line from the form. */
  fill() {
    this.line.value = joined(["ensemble", this.system, ...this.words()]);
  }

  async submit() {
    if (this.running) {
      this.running.abort();
      return;
    }
    if (!this.app.live) {
      setText(this.output, "The page shows past data. Go live to run commands.");
      return;
    }
    this.output.replaceChildren();
    setText(this.footer, "");
    this.running = new AbortController();
    setText(this.button, "Cancel");
    try {
      const files = {};
      for (const input of this.inputs) Object.assign(files, await input.files());
      const { signal } = this.running;
      const [, system, ...words] = split(this.line.value);
      await run(system, words, { files, signal, onOutput: (output) => this.printOutput(output) });
    } catch (error) {
      if (error.name !== "AbortError") this.print(error.message, "error");
    } finally {
      this.running = null;
      setText(this.button, "Run");
    }
  }

  printOutput(output) {
    if (text(output.text)) this.print(output.text);
    if (typeof output.progress === "string") this.print(output.progress, "soft");
    if (!output.done) return;
    const { took_us, trace_id } = record(output.done);
    this.footer.replaceChildren(`took ${span(took_us)} `);
    if (text(trace_id)) {
      const href = `#/traces/${encodeURIComponent(trace_id)}`;
      this.footer.append(element("a", { href, "data-trace": trace_id }, "Show the trace"));
    }
  }

  print(line, kind) {
    this.output.append(element("span", { class: kind }, `${line}\n`));
    while (this.output.childNodes.length > LINES_LIMIT) this.output.firstChild.remove();
  }

  /** Cancels the running command. */
  close() {
    this.running?.abort();
  }
}

/** The input of one argument. */
class Input {
  constructor(argument) {
    this.kind = text(argument.kind);
    this.option = text(argument.option);
    this.many = argument.many === true;
    const label = this.option || text(argument.name).toUpperCase();
    this.input = this.create(argument);
    this.element = field(label, this.input);
    this.element.title = text(argument.help);
  }

  create(argument) {
    const name = text(argument.name).toLowerCase();
    const shared = { name, required: argument.required === true };
    if (this.kind === "flag") return element("input", { name, type: "checkbox" });
    if (this.kind === "file" || this.kind === "secret")
      return element("input", { ...shared, type: "file" });
    const fallback = text(argument.default);
    if (this.kind === "choice") {
      const options = fallback ? [] : [element("option", { value: "" }, "")];
      for (const each of list(argument.choices))
        options.push(element("option", { selected: each === fallback }, text(each)));
      return element("select", shared, options);
    }
    if (this.many && this.option)
      return element("textarea", { ...shared, placeholder: "one per line", spellcheck: "false" });
    return element("input", {
      ...shared,
      placeholder: fallback || null,
      autocomplete: "off",
      spellcheck: "false",
    });
  }

  words() {
    if (this.kind === "flag") return this.input.checked ? [this.option] : [];
    const value = this.input.files ? this.input.files[0]?.name : this.input.value;
    if (!value) return [];
    const values = this.many ? value.split(this.option ? "\n" : /\s+/).filter(Boolean) : [value];
    return this.option ? values.flatMap((each) => [this.option, each]) : values;
  }

  /** The chosen file, in base64 by its name. */
  async files() {
    const file = this.input.files?.[0];
    if (!file) return {};
    const url = await new Promise((resolve, reject) => {
      const reader = new FileReader();
      reader.onload = () => resolve(reader.result);
      reader.onerror = () => reject(new Error(`${file.name} cannot be read.`));
      reader.readAsDataURL(file);
    });
    return { [file.name]: url.slice(url.indexOf(",") + 1) };
  }
}
