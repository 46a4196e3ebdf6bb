// The dialog that begins a new run: the parameters of the algorithm and the network, and a bug.

import { byId, element, field, setText } from "/page/dom.js";

/** `onStart(script)` gets the setup that the user has chosen. */
export function setupDialog(app, onStart) {
  const { parameters, bugs } = app.simulation;
  const [dialog, bug] = [byId("setup"), byId("setup-bug")];
  const inputs = parameters.map(({ name, min, max }) =>
    element("input", {
      type: "number",
      name,
      min,
      max: Math.min(max, Number.MAX_SAFE_INTEGER),
      required: true,
    }),
  );
  byId("parameters").append(...inputs.map((input, at) => field(parameters[at].about, input)));
  bug.append(
    element("option", { value: "" }, "none"),
    ...bugs.map(({ name }) => element("option", name)),
  );
  bug.onchange = () => {
    const about = bugs.find((it) => it.name === bug.value)?.about;
    setText(byId("setup-bug-about"), about ? `${about}.` : "");
  };
  byId("open-setup").onclick = () => {
    // The parameters of a lesson only stage its events.
    const setup = app.lesson ? {} : app.setup;
    parameters.forEach((it, at) => (inputs[at].value = setup?.[it.name] ?? it.default));
    bug.value = app.setup?.bug ?? "";
    bug.onchange();
    dialog.returnValue = "";
    dialog.showModal();
  };
  dialog.onclose = () => {
    if (dialog.returnValue !== "start") return;
    const changed = inputs.filter((input, at) => input.valueAsNumber !== parameters[at].default);
    const words = changed.map((input) => `${input.name}=${input.valueAsNumber}`);
    onStart(["setup", ...words, ...(bug.value ? [`bug=${bug.value}`] : [])].join(" "));
  };
}
