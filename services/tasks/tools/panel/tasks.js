// The job runner's panel, which shows queue statistics and one of these pages:
//
//   #/tasks/?state=failed     the timeline and the latest tasks; below them all tasks, with filters
//   #/tasks/task/7            a task
//   #/tasks/schedules         the schedules
//   #/tasks/schedules/NAME    a schedule and its runs
//   #/tasks/edit/NAME         the form for editing a schedule, or for adding one without NAME

import { element, set, setText, unit } from "/page/dom.js";
import { count, some } from "/page/format.js";
import { clamp, list, number, record, text } from "/page/values.js";
import { TaskPage } from "./details.js";
import { Poller, request } from "./requests.js";
import { ScheduleEditor, ScheduleList, SchedulePage } from "./schedules.js";
import { LatestTasks, TaskList } from "./table.js";
import { isWorker } from "./stage.js";
import { Timeline } from "./timeline.js";

export * from "./stage.js";

export const member = "worker";

export const textbook = {
  about: "Every worker runs every command, and there is no failover.",
};

export const actions = [
  {
    label: "Submit",
    fields: [
      { name: "tasks", label: "Tasks", type: "number", value: 6, min: 1, max: 50 },
      { name: "seconds", label: "Duration (s)", type: "number", value: 15, min: 0, max: 600 },
    ],
    async run({ tasks, seconds }) {
      const [command, ids] = [`sleep ${seconds}`, []];
      while (ids.length < tasks) ids.push(record(await request(["submit", "--", command])).id);
      return `Queued ${some(ids.length, "task")} with the command "${command}": ${ids.join(", ")}.`;
    },
  },
  {
    label: "Run",
    fields: [{ name: "command", label: "Command", value: "echo hello" }],
    words: ({ command }) => ["run", "--", command],
  },
];

/**
 * Creates the page for a URL fragment, and returns it with its tab's name.
 * @returns {[TaskList | TaskPage | ScheduleList | SchedulePage | ScheduleEditor, string]}
 */
function openPage(app, hash) {
  const [path, search = ""] = hash.split("?");
  const [, , kind, encoded = ""] = path.split("/");
  let name = encoded;
  try {
    name = decodeURIComponent(encoded);
  } catch {
    // The page reports that nothing has this name.
  }
  if (kind === "task") return [new TaskPage(app, name), "tasks"];
  if (kind === "edit") return [new ScheduleEditor(app, name), "schedules"];
  if (kind === "schedules")
    return [name ? new SchedulePage(app, name) : new ScheduleList(app), "schedules"];
  return [new TaskList(new URLSearchParams(search)), "tasks"];
}

/** Animates the assignment of each new attempt, and the report of each one that has ended. */
export function observe({ nodes, fly }, before) {
  const attempts = (node, field) => list(node?.state[field]).map((each) => each?.started);
  for (const worker of nodes.filter((node) => isWorker(node) && !node.isCut)) {
    const old = before.nodes.find(({ key }) => key === worker.key);
    const hasNew = (field) =>
      attempts(worker, field).some((each) => !attempts(old, field).includes(each));
    const master = nodes.find(
      ({ state, status }) =>
        status === "up" && list(state.workers).some((each) => each?.name === worker.name),
    );
    if (hasNew("running")) fly("request", [master?.name, worker.name]);
    if (hasNew("history")) fly("response", [worker.name, master?.name]);
  }
}

export class Details {
  constructor(app) {
    this.app = app;
    this.rates = [];
    this.workers = [];
    this.timeline = new Timeline();
    this.latest = new LatestTasks();
    this.overview = element("div.stack", this.timeline.element, this.latest.element);
    this.more = element("div.tasks");
    this.numbers = element("p.numbers#tasks-numbers");
    this.note = element("p.soft");
    this.tabs = {
      tasks: element("a.button#tasks-tab-tasks", { href: "#/tasks/" }, "Tasks"),
      schedules: element(
        "a.button#tasks-tab-schedules",
        { href: "#/tasks/schedules" },
        "Schedules",
      ),
    };
    const tabs = element("nav.row", { "aria-label": "Pages" }, Object.values(this.tabs));
    this.content = element("div");
    this.element = element("div.stack.tasks#tasks-box", [
      element("div.row.between", tabs, this.numbers),
      [this.overview, this.content, this.note],
    ]);
    // Each page shows its own errors, which have the same cause as those of this poller.
    this.poller = new Poller(
      () => ["workers"],
      (workers) => (this.workers = list(workers).map(record)),
    );
    this.onNavigation = () => this.route();
  }

  /** Starts when there are nodes to query. */
  start() {
    window.addEventListener("hashchange", this.onNavigation);
    this.poller.refresh();
    this.latest.poller.refresh();
    this.route();
  }

  route() {
    // The console closes the panel when the address is that of another view.
    if (this.page && location.hash.split("/")[1] !== "tasks") return;
    const previous = this.page;
    previous?.close();
    const [page, tab] = openPage(this.app, location.hash);
    this.page = page;
    const isList = page instanceof TaskList;
    previous?.element.remove();
    (isList ? this.more : this.content).append(page.element);
    this.overview.hidden = !isList;
    this.content.hidden = isList;
    for (const [name, link] of Object.entries(this.tabs))
      set(link, { "aria-current": name === tab && "true" });
    if (!previous) return;
    // The link that had the focus may be gone.
    const isFiltered = isList && page.filter.length > 0;
    (isList && !isFiltered ? this.tabs.tasks : page.title).focus({ preventScroll: !isFiltered });
    if (!isFiltered) window.scrollTo(0, 0);
  }

  update({ app, nodes }, jumped) {
    if (!this.page) this.start();
    const workers = app.live && !this.poller.hasFailed ? this.workers : [];
    this.count(nodes, workers, app.now);
    const note = "The timeline shows the past, but the tasks and schedules are current.";
    setText(this.note, app.live ? "" : note);
    if (this.overview.hidden) return;
    this.timeline.update(app, jumped, workers);
    const room = (app.drawingHeight - this.timeline.height) / unit() - (app.live ? 9.5 : 11.5);
    this.latest.setLimit(clamp(Math.floor(room / 1.55), 1, 20));
  }

  /** The queue, and the tasks per second over the last five seconds. */
  count(nodes, workers, now) {
    const masters = nodes
      .filter((node) => node.health !== "unreachable")
      .map((node) => record(node.view))
      .filter((view) => view.queue !== undefined);
    if (masters.length === 0) return setText(this.numbers, "No master is reachable.");
    const ended = masters.reduce((sum, view) => sum + number(view.ended), 0);
    const last = this.rates.at(-1);
    if (last && (now < last.now || ended < last.ended)) this.rates = [];
    if (this.rates.length === 0 || now - last.now >= 1000) this.rates.push({ now, ended });
    while (this.rates.length > 6) this.rates.shift();
    const [first] = this.rates;
    const rate = ((ended - first.ended) * 1000) / Math.max(1000, now - first.now);
    // All masters see the same queue.
    const queue = record(masters[0].queue);
    const silent = workers.filter((worker) => worker.silent).length;
    const parts = [
      `${some(queue.ready, "task")} ready`,
      `${count(queue.waiting)} waiting`,
      `${count(queue.running)} running`,
      `${count(Math.round(rate * 10) / 10)} finished per second`,
      silent > 0 && some(silent, "silent worker"),
      masters.map((view) => text(view.database_error)).find(Boolean),
    ];
    setText(this.numbers, parts.filter(Boolean).join(" · "));
  }

  close() {
    window.removeEventListener("hashchange", this.onNavigation);
    this.poller.close();
    this.latest.poller.close();
    this.page?.close();
  }
}
