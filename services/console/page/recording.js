// A recording is an initial state and the frames that follow it. It grows while the stream is
// connected, and can be replayed, saved and opened.

import { applyFrame, emptyState, applySnapshot } from "/page/state.js";
import { list, number, record } from "/page/values.js";

/** The version of saved files. */
const VERSION = 3;
const RETENTION_MS = 15 * 60_000;
/** If an event changes a node's view, the new view arrives within this time. */
const VIEW_DELAY_MS = 150;
const CHECKPOINT_INTERVAL = 200;
/** Limits the total number of frames, nodes and events, which bounds memory use. */
const WEIGHT_LIMIT = 60_000;

const weight = (frame) => 1 + list(frame.nodes).length + list(frame.events).length / 4;

/** Converts a later snapshot to a frame, because a recording has only one snapshot. */
export function asFrame(state, snapshot) {
  const parsed = record(snapshot);
  const keys = new Set(list(parsed.nodes).map((each) => record(each).key));
  return {
    at: parsed.at,
    number: state.number,
    nodes: list(parsed.nodes),
    gone: [...state.nodes.keys()].filter((key) => !keys.has(key)),
    guarantees: list(parsed.guarantees),
    spans: parsed.spans,
  };
}

/** The snapshot of a state. */
const snapshotOf = ({ at, stats, nodes, guarantees }) => ({
  at,
  oldest: at,
  spans: stats,
  nodes: [...nodes.values()],
  guarantees: [...guarantees.values()],
});

/** Creates a recording that starts with a snapshot. */
export class Recording {
  constructor(snapshot, frames = []) {
    this.frames = [];
    this.checkpoints = [applySnapshot(emptyState(), snapshot)];
    this.weight = 0;
    for (const frame of frames) this.record(frame);
  }

  get from() {
    return number(this.checkpoints[0].at);
  }

  get to() {
    return number(this.frames.at(-1)?.at, this.from);
  }

  /** Adds a frame, and drops the oldest when the recording is full. */
  record(frame) {
    this.frames.push(record(frame));
    this.weight += weight(this.frames.at(-1));
    const duration = this.to - number(this.frames[0].at);
    if (this.weight > WEIGHT_LIMIT || duration > RETENTION_MS + 30_000) this.trim();
  }

  trim() {
    const keep = this.frames.findIndex((frame) => number(frame.at) >= this.to - RETENTION_MS);
    const over = this.weight > WEIGHT_LIMIT ? CHECKPOINT_INTERVAL : 1;
    const total = Math.min(Math.max(keep, over), this.frames.length - 1);
    this.checkpoints = [this.replay(0, total)];
    for (const frame of this.frames.slice(0, total)) this.weight -= weight(frame);
    this.frames = this.frames.slice(total);
  }

  /** Returns this recording with earlier history before it. */
  after(snapshot, frames) {
    const isEarlier = (frame) => number(record(frame).at) < this.from;
    const merged = new Recording(snapshot, list(frames).filter(isEarlier));
    if (merged.from >= this.from) return this;
    merged.record(asFrame(merged.stateAt(Infinity), snapshotOf(this.checkpoints[0])));
    for (const frame of this.frames) merged.record(frame);
    return merged;
  }

  /** The number of frames at or before a time. */
  countAt(at) {
    let [low, high] = [0, this.frames.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (number(this.frames[middle].at) <= at) low = middle + 1;
      else high = middle;
    }
    return low;
  }

  /** The time of the first frame that shows the effect of an event or a command. */
  momentOf({ at, node }) {
    const frames = this.frames.slice(this.countAt(at - 1), this.countAt(at + VIEW_DELAY_MS));
    const hasNode = (frame) => list(frame.nodes).some((each) => record(each).key === node);
    return number((node ? (frames.find(hasNode) ?? frames[0]) : frames.at(-1))?.at, at);
  }

  /** The state at a time, replayed from the last stored state before it. */
  stateAt(at) {
    const count = this.countAt(at);
    const nearest = Math.floor(count / CHECKPOINT_INTERVAL);
    for (let checkpoint = this.checkpoints.length; checkpoint <= nearest; checkpoint += 1) {
      this.checkpoints.push(this.replay(checkpoint - 1, checkpoint * CHECKPOINT_INTERVAL));
    }
    return this.replay(nearest, count);
  }

  /** The state after the first `count` frames, starting from an earlier checkpoint. */
  replay(checkpoint, count) {
    const frames = this.frames.slice(checkpoint * CHECKPOINT_INTERVAL, count);
    return frames.reduce(applyFrame, this.checkpoints[checkpoint]);
  }

  /** The content of a saved file. */
  saved() {
    return {
      kind: "ensemble-console-history",
      version: VERSION,
      from: this.from,
      to: this.to,
      snapshot: snapshotOf(this.checkpoints[0]),
      frames: this.frames,
    };
  }
}

/** Parses a saved recording; throws an Error that explains what is invalid. */
export function parseRecording(content) {
  let parsed;
  try {
    parsed = JSON.parse(content);
  } catch (error) {
    throw new Error(`The file is not JSON (${error.message}). Choose a file that this page saved.`);
  }
  const file = record(parsed);
  // Another version may have other fields, so this check comes first.
  if (typeof file.version === "number" && file.version !== VERSION) {
    const remedy =
      file.version > VERSION
        ? "A newer version of Ensemble saved it, so upgrade Ensemble."
        : "Open it with the console that saved it.";
    throw new Error(
      `The file has version ${file.version}, but this page reads version ${VERSION}. ${remedy}`,
    );
  }
  const snapshot = record(file.snapshot);
  const missing = !Array.isArray(snapshot.nodes)
    ? "snapshot.nodes"
    : typeof snapshot.at !== "number"
      ? "snapshot.at"
      : !Array.isArray(file.frames)
        ? "frames"
        : null;
  if (missing !== null) {
    throw new Error(
      `The file is not a saved history: it has no ${missing}. Choose a file that this page saved.`,
    );
  }
  let last = -Infinity;
  for (const [index, frame] of file.frames.entries()) {
    const at = record(frame).at;
    if (typeof at !== "number" || at < last) {
      throw new Error(
        `The file is not a saved history: frame ${index} is older than the frame before it.`,
      );
    }
    last = at;
  }
  return new Recording(snapshot, file.frames);
}
