// Shows a simulated scene in its system's drawing (/page/drawing.js), with the timers and the
// messages in flight. plain.js has the default drawing, and app.js describes a scene.

import { progressOf } from "./run.js";
import { unit } from "/page/dom.js";
import { Drawing } from "/page/drawing.js";
import { byName, clamp } from "/page/values.js";

/** The picture is magnified in a frame larger than this, in rem. */
const ROOMY = { width: 46, height: 24 };
/** Maps a node's status to the health that it is drawn with. */
const HEALTH_OF_STATUS = { up: "serving", paused: "not_serving", down: "unreachable" };

export class Picture {
  constructor(app, frame, module, id = null) {
    this.app = app;
    this.nodes = new Map();
    const owner = {
      choose: (node, isAdded) => app.select({ node }, isAdded),
      chooseMessage: (message) => app.select({ message }),
    };
    this.drawing = new Drawing(module, owner, { id, label: "Nodes", hasKeys: false });
    const { picture } = this.drawing.stage;
    picture.addEventListener("click", (event) => {
      if (event.target === picture) app.select(null);
    });
    frame.append(picture);
    frame.after(this.drawing.legend);
    this.size = { width: 600, height: 400 };
    new ResizeObserver(([{ contentRect }]) => {
      // On a phone, the frame has no size while another picture is shown.
      if (contentRect.width > 0) this.size = contentRect;
      app.draw();
    }).observe(frame);
  }

  /**
   * One moment of a run: its `setup` and its `latency`; the `index` of the present `event`, and the
   * `time`; and the `nodes`, `messages`, `timers` and `partitions` at that time. A node also has
   * the fields of a live one, `key`, `health` and `view`, and is the same object while it does not
   * change.
   */
  describe({ run, index, time }, setup) {
    const moment = run.at(index);
    const nodes = [...moment.statuses].map(([name, status]) => {
      const [state, known] = [moment.states.get(name) ?? null, this.nodes.get(name)];
      if (known?.state === state && known.status === status) return known;
      const live = {
        key: `${this.app.simulation.system}/${name}`,
        health: HEALTH_OF_STATUS[status],
        view: state,
      };
      this.nodes.set(name, { name, status, state, ...live });
      return this.nodes.get(name);
    });
    return {
      run,
      setup,
      latency: Number(setup.latency) * 1000,
      index,
      time,
      event: run.events[index],
      nodes: nodes.sort((a, b) => byName(a.name, b.name)),
      messages: [...moment.messages.values()].filter(
        (message) => !message.isHidden && (!message.dropped || time < message.arrives),
      ),
      timers: [...moment.timers.values()],
      partitions: moment.partitions,
    };
  }

  /** Places the nodes, and adds `places`, `radius` and `area` to the scene. */
  layOut(scene) {
    const { width, height } = this.size;
    const scale = clamp(Math.min(width / ROOMY.width, height / ROOMY.height) / unit(), 1, 1.6);
    const key = scene.nodes.map((node) => [node.name, node.state === null]).join();
    this.drawing.layOut(scene, { width: width / scale, height: height / scale }, key);
  }

  update(scene) {
    const timers = new Map(
      scene.timers.filter((timer) => timer.is_drawn).map((timer) => [timer.node, timer]),
    );
    const complete = (node, own) => this.lookOf(node, own, timers.get(node.name), scene);
    const packets = scene.messages.map((message) => ({
      key: `${scene.runNumber} ${message.id}`,
      message,
      progress: progressOf(message, scene.time),
      isDropped: Boolean(
        message.dropped ?? scene.run.fates.get(message.id)?.dropped?.includes("partition"),
      ),
      isSelected: scene.selection?.message === message.id,
    }));
    const { partitions } = scene;
    this.drawing.show(scene, complete, {
      partitions,
      packets,
      isMoving: this.app.player.isPlaying,
    });
  }

  lookOf({ name, status, health }, own, timer, scene) {
    const left = timer ? (timer.due - scene.time) / (timer.due - timer.armed || 1) : 0;
    const role = status === "up" ? (own.role ?? "") : status;
    const detail = scene.shows("captions") ? own.detail : "";
    return {
      ...own,
      key: name,
      name,
      health,
      role,
      detail,
      faults: status === "paused" ? [["pause", ""]] : [],
      facts: [name, role, detail],
      timer: scene.shows("timers") ? clamp(left, 0, 1) : 0,
      isActing: scene.event.node === name,
      isSelected: scene.selection?.nodes?.includes(name),
    };
  }
}
