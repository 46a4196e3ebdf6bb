// Selects the state that the page shows: live, or a moment of a recording. Handles pause,
// scrubbing, playback, saving and opening. The top bar draws the controls.

import { fetchJson } from "./http.js";
import { Stream } from "./stream.js";
import { ACTIONS_LIMIT, EVENTS_LIMIT, advanced, nothing, restored } from "./state.js";
import { Recording, asFrame, opened } from "./recording.js";
import { clamp, number, record } from "./values.js";

const BACKFILL_MS = 5 * 60_000;

export class History {
  /** `changed(jumped)` is called when the shown state changes. */
  constructor(changed, locked) {
    this.changed = changed;
    this.live = nothing();
    this.followers = new Map();
    this.tape = null;
    this.file = null;
    this.mode = "live";
    this.at = 0;
    this.speed = 1;
    this.next = 0;
    this.offset = 0;
    this.stream = new Stream({
      snapshot: (data) => this.snapshot(data),
      frame: (data) => this.frame(data),
      locked,
    });
  }

  get state() {
    return this.mode === "live" ? this.live : (this.past ?? this.live);
  }

  /**
   * Returns an observer of this class that has processed every state of the shown history. Views
   * use it to draw changes over time.
   */
  follow(Observer) {
    if (!this.followers.has(Observer)) {
      const past = this.file ? this.observed(Observer, this.file.tape) : null;
      this.followers.set(Observer, { live: this.observed(Observer, this.tape), past });
    }
    const { live, past } = this.followers.get(Observer);
    return this.mode === "live" || past === null ? live : past;
  }

  /** The recording that is scrubbed: that of the opened file, or of this page. */
  get shown() {
    return this.file?.tape ?? this.tape;
  }

  /** The shown time by the clock of the console. */
  now() {
    return this.mode === "live" ? Date.now() + this.offset : this.at;
  }

  snapshot(data) {
    const first = this.tape === null;
    if (first) this.tape = new Recording(data);
    else this.tape.record(asFrame(this.live, data));
    this.live = restored(this.live, data);
    this.hear(!first);
    if (first) this.backfill();
  }

  frame(data) {
    if (this.tape === null) return;
    this.tape.record(data);
    this.live = advanced(this.live, data);
    this.hear(false);
  }

  hear(jumped) {
    this.offset = this.live.at - Date.now();
    for (const { live } of this.followers.values()) live.observe(this.live);
    if (this.mode === "live") this.changed(jumped);
  }

  /** Fetches the history from before the page was opened. */
  async backfill() {
    const start = this.tape.from;
    const from = Math.max(number(this.live.oldest, start), start - BACKFILL_MS);
    if (start - from < 1000) return;
    try {
      const seen = record(
        await fetchJson(`/history?from=${Math.floor(from)}&to=${Math.floor(start)}`),
      );
      this.tape = this.tape.after({ at: from, ...record(seen.snapshot) }, seen.frames);
      for (const [Observer, follower] of this.followers)
        follower.live = this.observed(Observer, this.tape);
      // Adds earlier events and actions to the live page.
      const before = this.tape.stateAt(start - 1);
      this.live = {
        ...this.live,
        events: [...before.events, ...this.live.events].slice(-EVENTS_LIMIT),
        actions: [...before.actions, ...this.live.actions].slice(-ACTIONS_LIMIT),
      };
      if (this.mode === "live") this.changed(true);
    } catch {
      // If this fails, only the history of this page can be scrubbed.
    }
  }

  observed(Observer, tape) {
    const observer = new Observer();
    if (!tape) return observer;
    let state = tape.marks[0];
    observer.observe(state);
    for (const frame of tape.frames) {
      state = advanced(state, frame);
      observer.observe(state);
    }
    return observer;
  }

  /** Pauses at a moment of the recording. */
  seek(at) {
    const tape = this.shown;
    if (!tape) return;
    this.mode = this.mode === "playing" ? "playing" : "paused";
    this.at = clamp(at, tape.from, tape.to);
    this.past = tape.stateAt(this.at);
    this.changed(true);
  }

  pause() {
    if (this.mode === "live") this.seek(this.live.at);
    this.mode = "paused";
    this.changed(true);
  }

  play() {
    if (!this.shown) return;
    if (this.mode === "live") return;
    if (this.at >= this.shown.to) this.seek(this.shown.from);
    this.mode = "playing";
    let last = performance.now();
    const step = (time) => {
      if (this.mode !== "playing") return;
      const before = this.shown.countAt(this.at);
      this.at = Math.min(this.at + (time - last) * this.speed, this.shown.to);
      last = time;
      if (this.shown.countAt(this.at) !== before) this.past = this.shown.stateAt(this.at);
      if (this.at >= this.shown.to) this.mode = "paused";
      this.changed(false);
      this.next = requestAnimationFrame(step);
    };
    // A timer from before the pause may still fire.
    cancelAnimationFrame(this.next);
    this.next = requestAnimationFrame(step);
  }

  goLive() {
    this.mode = "live";
    this.file = null;
    this.past = null;
    for (const follower of this.followers.values()) follower.past = null;
    this.changed(true);
  }

  /** The content of a saved file, or null when nothing was recorded. */
  saved() {
    return this.shown ? JSON.stringify(this.shown.saved()) : null;
  }

  /** Opens the recording in a file; throws when the file is invalid. */
  open(name, content) {
    const tape = opened(content);
    this.file = { name, tape };
    this.mode = "paused";
    for (const [Observer, follower] of this.followers)
      follower.past = this.observed(Observer, tape);
    this.seek(tape.from);
  }
}
