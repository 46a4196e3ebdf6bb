// The panel of the job runner: the numbers of the queue, and one of these pages.
//
//   #/tasks/?state=failed     the timeline and the table of tasks, with filters
//   #/tasks/task/7            a task
//   #/tasks/schedules         the schedules
//   #/tasks/schedules/NAME    a schedule and its runs
//   #/tasks/edit/NAME         the form of a schedule; without a name, of a new one

import { element, set, setText } from "/page/dom.js";
import { count, some } from "/page/format.js";
import { nodesOf } from "/page/state.js";
import { list, number, record, text } from "/page/values.js";
import { TaskPage } from "./details.js";
import { Poller } from "./requests.js";
import { ScheduleEditor, ScheduleList, SchedulePage } from "./schedules.js";
import { TaskList } from "./table.js";
import { Timeline } from "./timeline.js";

const isWorker = (node) => node.role === "task-worker" || record(node.view).slots !== undefined;

/** Creates the page of an address, and returns it with the name of its tab. */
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

export class Drawing {
  constructor(app) {
    Object.assign(this, { app, rates: [], workers: [], timeline: new Timeline() });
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
    this.element = element("div.stack.tasks", [
      element("div.row.between", tabs, this.numbers),
      [this.note, this.timeline.element, this.content],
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
    this.route();
  }

  route() {
    // The console closes the panel when the address is that of another view.
    if (this.page && location.hash.split("/")[1] !== "tasks") return;
    const previous = this.page;
    previous?.close();
    const [page, tab] = openPage(this.app, location.hash);
    this.page = page;
    this.content.replaceChildren(page.element);
    this.timeline.element.hidden = !(page instanceof TaskList);
    for (const [name, link] of Object.entries(this.tabs))
      set(link, { "aria-current": name === tab && "true" });
    if (!previous) return;
    // The link that had the focus may be gone.
    page.title.focus({ preventScroll: true });
    window.scrollTo(0, 0);
  }

  update(app) {
    const nodes = nodesOf(app.state, "tasks");
    if (!this.page && nodes.length > 0) this.start();
    const workers = app.live && !this.poller.hasFailed ? this.workers : [];
    this.count(nodes, workers, app.now);
    const note = "The timeline shows the past. Tasks and schedules are those of the present.";
    setText(this.note, app.live ? "" : note);
    this.timeline.setWorkers(workers, app.now);
    this.timeline.update(nodes.filter(isWorker), app.now);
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
    this.page?.close();
  }
}
