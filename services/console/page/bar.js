// The top bar, with the tabs, the playback controls, the Traffic switch, the guarantee summary and
// the connection status.

import { switchTraffic } from "/page/control.js";
import { byId, element, icon, patch, saveFile, set, setText } from "/page/dom.js";
import { age, clock, some, title } from "/page/format.js";
import { STATES } from "./guarantees.js";

export class Bar {
  constructor(app) {
    const { history } = app;
    const root = byId("top");
    root.hidden = false;
    this.last = {};
    this.range = byId("scrubber");
    this.errorText = byId("history-error");
    byId("play").onclick = () => (history.mode === "paused" ? history.play() : history.pause());
    this.range.oninput = () => {
      const recording = history.shown;
      if (!recording) return;
      if (history.mode === "playing") history.mode = "paused";
      history.seek(recording.from + (this.range.value / 1000) * (recording.to - recording.from));
    };
    byId("speed").onchange = ({ target }) => {
      history.speed = Number(target.value);
    };
    byId("go-live").onclick = () => history.goLive();
    byId("save-file").append(icon("save"));
    byId("save-file").onclick = () => this.save(history);
    const chooser = byId("open-file");
    byId("open-saved").append(icon("open"));
    byId("open-saved").onclick = () => chooser.click();
    chooser.onchange = () => this.read(chooser, history);
    byId("traffic").onclick = (event) => this.switchTraffic(event);
    // The panel starts below the bar, whose height varies.
    new ResizeObserver(() =>
      document.documentElement.style.setProperty(
        "--top",
        `${root.getBoundingClientRect().height}px`,
      ),
    ).observe(root);
  }

  /** The switch moves only when the console reports the change, as it does on every other page. */
  async switchTraffic(event) {
    const isOn = event.target.checked;
    event.preventDefault();
    this.errorText.hidden = true;
    try {
      await switchTraffic(isOn);
    } catch (error) {
      this.errorText.hidden = false;
      setText(this.errorText, `Could not switch the traffic. ${error.message}`);
    }
  }

  save(history) {
    const content = history.saved();
    if (content === null) return;
    const timestamp = new Date(history.shown.to).toISOString().slice(0, 19).replaceAll(":", "-");
    saveFile(`ensemble-${timestamp}.json`, new Blob([content], { type: "application/json" }));
  }

  async read(chooser, history) {
    const [file] = chooser.files;
    chooser.value = "";
    if (!file) return;
    this.errorText.hidden = true;
    try {
      history.open(file.name, await file.text());
    } catch (error) {
      this.errorText.hidden = false;
      setText(this.errorText, `${file.name}: ${error.message}`);
    }
  }

  update(app, systems) {
    const name = app.view?.name;
    const failed = [...app.state.guarantees.values()].filter((each) => each.passed === false);
    const tabs = [
      ["overview", "Overview"],
      ["lessons", "Lessons"],
      ...systems.map((each) => [each, title(each)]),
      ["traces", "Traces"],
      ["guarantees", "Guarantees"],
    ];
    const tab = ([key, label]) => {
      const attributes = {
        href: key === "overview" ? "#/" : `#/${encodeURIComponent(key)}`,
        "aria-current": key === name && "page",
        "data-tab": key,
        "data-alarm": key === "guarantees" && failed.length > 0,
      };
      return element("li", { "data-key": key }, element("a", attributes, label));
    };
    patch(byId("tabs"), tabs.map(tab));
    byId("traffic").checked = app.history.live.isTrafficOn;
    this.connection(app);
    this.showGuarantees(app, failed, systems);
    this.recording(app.history);
    const view = tabs.find(([key]) => key === name)?.[1] ?? "Ensemble";
    document.title = `${failed.length > 0 ? "● " : ""}${view} · Ensemble console`;
  }

  connection({ history, announce }) {
    const { stream } = history;
    let [state, text] = ["live", "Live"];
    if (history.file) [state, text] = ["past", `File ${history.file.name}`];
    else if (history.mode === "playing") [state, text] = ["past", "Playing"];
    else if (history.mode === "paused") [state, text] = ["past", "Paused"];
    else if (stream.locked) [state, text] = ["stale", "Token required"];
    else if (stream.lastEventAt === 0) [state, text] = ["waiting", "Connecting…"];
    else if (stream.stale || (!stream.connected && stream.silence() > 2500)) {
      [state, text] = ["stale", `Stale for ${age(stream.silence())}`];
    }
    set(byId("connection"), { "data-state": state });
    setText(byId("connection").lastElementChild, text);
    document.documentElement.dataset.connection = state;
    if (this.last.state !== undefined && this.last.state !== state) {
      announce(
        {
          live: "Showing live data again.",
          stale: "The connection was lost, so the data is out of date.",
          past: "Showing past data.",
          waiting: "Connecting.",
        }[state],
      );
    }
    this.last.state = state;
  }

  showGuarantees(app, failed, systems) {
    const all = [...app.state.guarantees.values()];
    const checked = all.filter((each) => each.passed !== null && systems.includes(each.system));
    const state = failed.length > 0 ? "failed" : checked.length > 0 ? "passed" : "inconclusive";
    const pill = byId("guarantee-summary");
    set(pill, { "data-state": state });
    patch(pill.firstElementChild, icon(STATES[state][0]));
    if (state === "failed" && this.last.guarantee && this.last.guarantee !== state) {
      app.announce(`A guarantee is violated: ${failed[0].title}.`);
    }
    this.last.guarantee = state;
    const summaries = {
      failed: `${some(failed.length, "check")} failed`,
      passed: `${some(checked.length, "check")} passed`,
      inconclusive: "No guarantees checked",
    };
    setText(pill.lastElementChild, summaries[state]);
  }

  recording(history) {
    const recording = history.shown;
    const live = history.mode === "live";
    // An idle cluster sends no frames: the clock advances while the connection is alive.
    const advances = live && this.last.state === "live";
    const at = advances ? history.now() : live ? (recording?.to ?? 0) : history.at;
    if (recording) {
      const fraction =
        !live && recording.to > recording.from
          ? (at - recording.from) / (recording.to - recording.from)
          : 1;
      if (document.activeElement !== this.range || !this.range.matches(":active")) {
        this.range.value = String(Math.round(fraction * 1000));
      }
      set(this.range, { "aria-valuetext": clock(at) });
    }
    set(this.range, { disabled: !recording });
    const ago = recording && !live ? recording.to - at : 0;
    setText(
      byId("moment"),
      recording ? `${clock(at, !live)}${ago > 500 ? ` · ${age(ago)} ago` : ""}` : "–",
    );
    const label = history.mode === "paused" ? "Play" : "Pause";
    set(byId("play"), { "aria-label": label, title: label });
    patch(byId("play"), icon(label.toLowerCase()));
    byId("go-live").hidden = live;
    byId("speed").hidden = live;
  }
}
