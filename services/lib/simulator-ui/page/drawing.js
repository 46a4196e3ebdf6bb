// Draws a scene on the stage: the nodes and their timers, the partitions, and the messages.
//
// A system customizes the drawing in its `stage.js` module, whose exports are all optional:
// - `describe(node, scene)`: {role, detail, color, isLeader} of a running node; all are optional.
// - `place(nodes, area)`: a Map from names to {x, y}. The default is a circle.
// - `Backdrop`: a class with an SVG group `element` behind the nodes, and `update(scene)`.
// - `Details`: a class with an HTML `element` beside the drawing, and `update(scene)`.
// plain.js has the defaults. A scene is described in app.js.

import { progressOf } from "./run.js";
import { unit } from "/page/dom.js";
import { statusLook } from "/page/glyph.js";
import { Stage, arrange } from "/page/stage.js";
import { clamp } from "/page/values.js";

/** The picture is magnified in a frame larger than this, and reduced in a smaller one, in rem. */
const ROOMY = { width: 46, height: 24 };
const TIGHT = { width: 30, height: 17 };

function magnification({ width, height }) {
  const scaleFor = (size) => Math.min(width / size.width, height / size.height) / unit();
  return clamp(scaleFor(ROOMY), 1, 1.6) * clamp(scaleFor(TIGHT), 0.8, 1);
}

export class Drawing {
  constructor(app, frame, module) {
    this.app = app;
    this.module = module;
    this.backdrop = module.Backdrop && new module.Backdrop(app);
    const owner = {
      choose: (node, isAdded) => app.select({ node }, isAdded),
      chooseMessage: (message) => app.select({ message }),
    };
    const behind = [this.backdrop?.element];
    this.stage = new Stage(owner, { id: "picture", label: "Nodes", behind, hasKeys: false });
    const { picture } = this.stage;
    picture.addEventListener("click", (event) => {
      if (event.target === picture) app.select(null);
    });
    frame.append(picture);
    this.size = { width: 600, height: 400 };
    new ResizeObserver(([{ contentRect }]) => {
      // On a phone, the frame has no size while another picture is shown.
      if (contentRect.width > 0) this.size = contentRect;
      app.draw();
    }).observe(frame);
  }

  /** Places the nodes, and adds `places`, `radius` and `area` to the scene. */
  layOut(scene) {
    const scale = magnification(this.size);
    const width = this.size.width / scale;
    const height = this.size.height / scale;
    const key = `${width} ${height} ${unit()} ${scene.nodes.map((node) => node.name).join()}`;
    if (key !== this.layoutKey) {
      this.layoutKey = key;
      this.layout = arrange(scene.nodes, { width, height }, this.module.place);
      this.stage.resize(width, height);
    }
    Object.assign(scene, this.layout);
  }

  update(scene) {
    this.backdrop?.update(scene);
    const timers = new Map(
      scene.timers.filter((timer) => timer.is_drawn).map((timer) => [timer.node, timer]),
    );
    const looks = scene.nodes.map((node) => this.lookOf(node, timers.get(node.name), scene));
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
    this.stage.show(looks, { partitions, packets, isMoving: this.app.player.isPlaying });
  }

  lookOf(node, timer, scene) {
    const { name, status, state } = node;
    const own = status === "down" || state === null ? {} : this.module.describe(node, scene);
    const left = timer ? (timer.due - scene.time) / (timer.due - timer.armed || 1) : 0;
    return statusLook(name, status, {
      ...own,
      ...scene.shapes.get(name),
      color: own.color ?? "none",
      detail: scene.shows("captions") ? own.detail : "",
      timer: scene.shows("timers") ? clamp(left, 0, 1) : 0,
      isActing: scene.event.node === name,
      isSelected: scene.selection?.nodes?.includes(name),
    });
  }
}
