// Exports a run as a single HTML file that replays it without a server. The file contains the page,
// its modules and the events.

import { loadStyle, saveFile } from "/page/dom.js";

const IMPORT = /(from\s+)"([./][^"]+)"/g;
/**
 * For an endless run, we export this many events past the current event or the end of the script.
 */
const EXTRA_EVENTS = 300;

/** The paths to a simulation's drawing module and to its style sheet, if it has one. */
function drawingOf({ system, drawing }) {
  const path = (name) => (drawing.includes(name) ? `/drawing/${system}/${name}` : null);
  return { script: path("stage.js") ?? "/simulator/plain.js", style: path("stage.css") };
}

/** Loads a simulation's drawing, and returns its module. */
export async function loadDrawing(simulation) {
  const { script, style } = drawingOf(simulation);
  const styled = style && loadStyle(import.meta.resolve(style));
  const [module] = await Promise.all([import(script), styled]);
  return module;
}

async function download(path) {
  const response = await fetch(import.meta.resolve(path));
  if (!response.ok)
    throw new Error(
      `Cannot export the run: loading ${path} failed with status ${response.status}.`,
    );
  return response.text();
}

const dataUrl = (type, text) => `data:${type};charset=utf-8,${encodeURIComponent(text)}`;

/** Adds a module and its imports to an import map. A data URL cannot import by a path. */
async function collect(path, imports) {
  if (`ensemble${path}` in imports) return;
  imports[`ensemble${path}`] = "";
  const resolve = (relative) => new URL(relative, new URL(path, location.origin)).pathname;
  const source = await download(path);
  const renamed = source.replaceAll(
    IMPORT,
    (_, from, imported) => `${from}"ensemble${resolve(imported)}"`,
  );
  imports[`ensemble${path}`] = dataUrl("text/javascript", renamed);
  await Promise.all(
    [...source.matchAll(IMPORT)].map((match) => collect(resolve(match[2]), imports)),
  );
}

/** JSON that cannot end the script element around it. */
const embed = (value) => JSON.stringify(value).replaceAll("<", "\\u003c");

export async function exportRun({ simulation, player, lesson, lastIndex }) {
  const { run } = player;
  const lastOfScript = run.events.findLastIndex((event) => event.command < run.commands.length);
  const last = lesson ? lastIndex : Math.max(player.index, lastOfScript) + EXTRA_EVENTS;
  const violation = run.last <= last ? run.violation : null;
  const exported = {
    commands: run.commands,
    events: run.events.slice(0, last + 1),
    code: run.code,
    violation,
    // The file contains only one run, so the lesson has no links to other runs.
    lesson: lesson && { title: lesson.title, runs: [lesson.runs[lesson.part]], part: 0 },
  };
  const { script } = drawingOf(simulation);
  const imports = {};
  await Promise.all([collect("/simulator/app.js", imports), collect(script, imports)]);
  const sheets = [...document.styleSheets].map((sheet) => sheet.href);
  const styles = await Promise.all(sheets.map(download));
  const icon = dataUrl("image/svg+xml", await download("/page/favicon.svg"));
  const head = `<link rel="icon" href="${icon}">
<style>${styles.join("\n")}</style>
<script type="importmap">${embed({ imports })}</script>
<script type="module">
import { App } from "ensemble/simulator/app.js";
import * as drawing from "ensemble${script}";
new App(${embed({ ...simulation, lessons: [], exercises: [] })}, drawing).replay(${embed(exported)});
</script>
`;
  const page = await download("/simulator/index.html");
  const html = page.replace(/<link rel="icon"[^]*(?=<\/head>)/, () => head);
  const name = `${simulation.system}-${lesson?.name || "run"}.html`;
  saveFile(name, new Blob([html], { type: "text/html" }));
}
