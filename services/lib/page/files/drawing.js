// Draws a system. Each system has one drawing, which appears on the console's overview, on the
// system's own page and in the simulator. It is a module whose exports are all optional:
//
// - `place(nodes, area)`: where the nodes go; see `arrange` in stage.js. The default is a circle.
// - `describe(node, scene)`: the {role, detail, color, isLeader} of a running node.
// - `Backdrop`: a class with an SVG group `element` behind the nodes, and `update(scene)`.
// - `legend`: what the colors mean, as for `legend` in dom.js, or a function of the scene for it.
// - `Details`: a class with an HTML `element` beside the drawing, and `update(scene)`.
//
// Every scene has `nodes`, a `selection`, `shows(part)` and the result of `arrange`. Every node has
// a `name`, a `status` and a `state`. The console's live.js and the simulator's app.js add more.

import { element, legend, patch, setSize, unit } from "./dom.js";
import { Stage, arrange } from "./stage.js";
import { isSameList } from "./values.js";

export class Drawing {
  /** `owner` and `options` are as for a Stage. */
  constructor(module, owner, options) {
    this.module = module;
    this.backdrop = module.Backdrop && new module.Backdrop();
    const behind = [this.backdrop?.element, options.behind];
    this.stage = new Stage(owner, { ...options, behind });
    this.legend = element("div.drawing-legend");
  }

  /** Adds the layout to the scene. The nodes keep their places until the size or `key` changes. */
  layOut(scene, { width, height }, key) {
    const inputs = [width, height, unit(), key];
    if (!isSameList(this.inputs, inputs)) {
      this.inputs = inputs;
      this.layout = arrange(scene.nodes, { width, height }, this.module.place);
      setSize(this.stage.picture, width, height);
    }
    Object.assign(scene, this.layout);
  }

  /** `complete(node, look)` adds what only the caller knows. `network` is as for a Stage. */
  show(scene, complete, network) {
    const { describe, legend: entries = [] } = this.module;
    this.backdrop?.update(scene);
    const looks = scene.nodes.map((node) => {
      const own = node.status === "down" || node.view === null ? {} : describe?.(node, scene);
      return complete(node, { ...own, ...scene.shapes.get(node.name) });
    });
    this.stage.show(looks, network);
    const shown = (Array.isArray(entries) ? entries : entries(scene)).filter(Boolean);
    patch(this.legend, shown.length > 0 && scene.shows("legend") && legend(shown));
  }
}
