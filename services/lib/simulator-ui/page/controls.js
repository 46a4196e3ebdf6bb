// The playback controls, the message legend, and the keyboard shortcuts.

import { milliseconds } from "./inspector.js";
import { SPEEDS } from "./player.js";
import { byId, element, icon, patch, set, setText } from "/page/dom.js";
import { truncate } from "/page/format.js";
import { clamp } from "/page/values.js";

/** A message kind can be any string, so the legend limits how many it shows and their length. */
const KINDS_LIMIT = 12;
const KIND_LENGTH_LIMIT = 24;
/** Everywhere else, Space plays and pauses. */
const PRESSED_BY_SPACE =
  "[type=checkbox], summary, #chapter-return, :is(#inspector, header, #choices, #pictures) button";

export class Controls {
  constructor(app) {
    this.app = app;
    const { player } = app;
    byId("previous").append(icon("previous", "1.3em"));
    byId("next").append(icon("next", "1.3em"));
    byId("previous").onclick = (event) => app.step(-1, event.shiftKey);
    byId("next").onclick = (event) => app.step(1, event.shiftKey);
    byId("play").onclick = () => app.togglePlaying();
    byId("scrubber").oninput = (event) => player.seek(Number(event.target.value));
    byId("speed").append(
      ...SPEEDS.map(([speed, name]) => element("option", { value: speed }, name)),
    );
    byId("speed").onchange = () => this.changeSpeed(0);
    // After a control is clicked, we release the focus so that the shortcuts control playback
    // again. For keyboard users, the focus stays where they put it.
    let isByMouse = false;
    window.addEventListener("pointerdown", () => (isByMouse = true), true);
    window.addEventListener("keydown", () => (isByMouse = false), true);
    const release = (selector) => (event) => {
      if (isByMouse && !event.target.closest("dialog")) event.target.closest(selector)?.blur();
    };
    window.addEventListener("change", release("select, [type=checkbox]"));
    window.addEventListener("click", release("button, summary"));
    byId("routine").onchange = (event) => {
      player.showsRoutine = event.target.checked;
      app.draw();
    };
    byId("heal").onclick = () => app.act("heal");
    byId("add-node").onclick = () => app.act("add");
    byId("open-keys").onclick = () => byId("keys").showModal();
    byId("full-screen").onclick = toggleFullScreen;
    window.addEventListener("keydown", (event) => this.onKey(event));
  }

  changeSpeed(by) {
    const select = byId("speed");
    select.selectedIndex = clamp(select.selectedIndex + by, 0, SPEEDS.length - 1);
    [this.app.player.speed] = SPEEDS[select.selectedIndex];
  }

  onKey(event) {
    const { app } = this;
    const isTyping = event.target.matches("input:not([type=range], [type=checkbox]), select");
    const isPressing = event.key === " " && event.target.matches(PRESSED_BY_SPACE);
    const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
    if (hasModifier || !app.scene || document.querySelector("dialog[open]")) return;
    if ((isTyping || isPressing) && event.key !== "Escape") return;
    const names = app.scene.nodes.map((node) => node.name);
    const ids = app.scene.messages.map((message) => message.id);
    const action = {
      " ": () => app.togglePlaying(),
      ArrowLeft: () => app.step(-1, event.shiftKey),
      ArrowRight: () => app.step(1, event.shiftKey),
      Home: () => app.player.seek(0),
      End: () => app.player.seek(app.lastIndex),
      PageUp: () => app.turnChapter(-1),
      PageDown: () => app.turnChapter(1),
      "-": () => this.changeSpeed(-1),
      "+": () => this.changeSpeed(1),
      "=": () => this.changeSpeed(1),
      "[": () => app.diagram.zoomBy(1.5),
      "]": () => app.diagram.zoomBy(1 / 1.5),
      n: () => app.select({ node: after(names, app.selection?.nodes?.[0]) }),
      m: () => ids.length > 0 && app.select({ message: after(ids, app.selection?.message) }),
      c: () => app.select({ code: true }),
      t: () => byId("large-text").click(),
      f: toggleFullScreen,
      "?": () => byId("keys").showModal(),
      Escape: () => app.select(null),
    }[event.key];
    if (!action) return;
    event.preventDefault();
    action();
  }

  update(scene) {
    const { player } = this.app;
    const name = player.isPlaying ? "Pause" : "Play";
    set(byId("play"), { "aria-label": name, title: `${name} (Space)` });
    patch(byId("play"), icon(name.toLowerCase(), "1.2em"));
    Object.assign(byId("scrubber"), {
      max: Math.max(this.app.lastIndex, scene.index),
      value: scene.index,
    });
    setText(
      byId("clock"),
      `${milliseconds(scene.time)} · event ${scene.index.toLocaleString("en")}`,
    );
    set(document.body, { "data-event": scene.index, "data-playing": player.isPlaying });
    byId("add-node").hidden = !scene.run.hasSpareNodes;
    byId("heal").hidden = scene.partitions.size === 0;
    const kinds = [...scene.run.kinds.values()].slice(0, KINDS_LIMIT);
    kinds.sort((a, b) => a.color - b.color);
    if (scene.run.hasResponses) kinds.push({ kind: "response", is_response: true });
    patch(byId("legend"), kinds.map(legendEntry));
  }
}

const legendEntry = ({ kind, color, is_response }) =>
  element(
    "li",
    element("i.swatch", { "data-color": color, "data-response": is_response }),
    truncate(kind, KIND_LENGTH_LIMIT),
  );

/** The item after this one, or the first. */
const after = (items, item) => items[(items.indexOf(item) + 1) % items.length];

function toggleFullScreen() {
  if (document.fullscreenElement) document.exitFullscreen();
  else document.documentElement.requestFullscreen();
}
