// Shows a simulated scene in its system's drawing (/page/drawing.js), with the timers and the
// messages in flight. plain.js has the default drawing, and app.js describes a scene.

import { progressOf } from "./run.js";
import { unit } from "/page/dom.js";
import { Drawing } from "/page/drawing.js";
import { clamp } from "/page/values.js";

/** The picture is magnified in a frame larger than this, in rem. */
const ROOMY = { width: 46, height: 24 };

export class Picture {
  constructor(app, frame, module) {
    this.app = app;
    const owner = {
      choose: (node, isAdded) => app.select({ node }, isAdded),
      chooseMessage: (message) => app.select({ message }),
    };
    this.drawing = new Drawing(module, owner, { id: "picture", label: "Nodes", hasKeys: false });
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
