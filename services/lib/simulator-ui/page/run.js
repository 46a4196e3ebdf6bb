// A run consists of a script, the events that have been loaded so far, and the system's state after
// each event. Events are defined in `services/lib/simulator/src/event.rs`. Times are in
// microseconds.

/** How many events are loaded ahead of the one that is shown. */
export const LOOK_AHEAD = 1500;
const CHECKPOINT_INTERVAL = 400;

/** The state of the system after one event. */
class Moment {
  constructor(from) {
    this.index = from?.index ?? -1;
    this.statuses = new Map(from?.statuses);
    this.states = new Map(from?.states);
    this.messages = new Map(from?.messages);
    this.timers = new Map(from?.timers);
    /** The partitioned links as "from>to". It is replaced when it changes. */
    this.partitions = from?.partitions ?? new Set();
  }

  apply(event) {
    this.index += 1;
    for (const node in event.statuses) {
      const status = event.statuses[node];
      this.statuses.set(node, status);
      if (status !== "down") continue;
      for (const [key, timer] of this.timers) if (timer.node === node) this.timers.delete(key);
    }
    for (const node in event.states) this.states.set(node, event.states[node]);
    for (const message of event.sent ?? []) this.messages.set(message.id, message);
    for (const [id] of event.ended ?? []) this.messages.delete(id);
    for (const [id, arrives] of event.rescheduled ?? []) {
      const message = this.messages.get(id);
      const start = { at: event.at, progress: progressOf(message, event.at) };
      this.messages.set(id, { ...message, arrives, start });
    }
    for (const timer of event.timers ?? []) {
      if (timer.due === null) this.timers.delete(`${timer.node} ${timer.name}`);
      else this.timers.set(`${timer.node} ${timer.name}`, timer);
    }
    if (event.links) this.partitions = new Set(this.partitions);
    for (const [from, to, isPartitioned] of event.links ?? []) {
      this.partitions[isPartitioned ? "add" : "delete"](`${from}>${to}`);
    }
    // No event ends a message that was dropped when it was sent.
    if (this.index % 50 !== 0) return;
    for (const [id, message] of this.messages) {
      if (message.dropped && message.arrives < event.at) this.messages.delete(id);
    }
  }
}

/** How far a message has traveled at a given time, from 0 to 1. */
export function progressOf(message, time) {
  const { at, progress } = message.start ?? { at: message.sent, progress: 0 };
  if (message.arrives <= at) return 1;
  return Math.min(1, progress + ((1 - progress) * (time - at)) / (message.arrives - at));
}

/** The time in a command such as `latency n1 n2 50ms`, or 0 for any other command. */
function linkLatencyOf(command) {
  const [, number, unit] = command.match(/^latency .* (\d+)(us|ms|s)$/) ?? [];
  return unit ? Number(number) * { us: 1, ms: 1000, s: 1_000_000 }[unit] : 0;
}

export class Run {
  /** `record(script, from, to)` returns a part of the run; it is null for an exported run. */
  constructor(commands, record) {
    this.commands = commands;
    /** The highest latency that the script gives to a single link, in microseconds. */
    this.slowestLink = Math.max(0, ...commands.map(linkLatencyOf));
    this.record = record;
    this.events = [];
    this.end = null;
    this.violation = null;
    /** The functions of the rules, by `FILE::FUNCTION`. */
    this.code = {};
    /** Each message by its id, and how it ended: {index, at, dropped}. */
    this.messages = new Map();
    this.fates = new Map();
    /** One message of each kind, without the responses that share a color with another. */
    this.kinds = new Map();
    this.hasResponses = false;
    this.checkpoints = [];
    this.moment = new Moment();
    this.loading = null;
  }

  get script() {
    return this.commands.join(";");
  }

  get last() {
    return this.events.length - 1;
  }

  /** Whether the events of all commands are loaded. */
  get hasScript() {
    return this.events.at(-1)?.command >= this.commands.length;
  }

  loadScript() {
    return this.loadUntil(() => this.hasScript);
  }

  /** A node's state before an event, or undefined if the event did not change it. */
  stateBefore(index, node) {
    if (this.events[index].states?.[node] === undefined) return undefined;
    let at = index - 1;
    while (at >= 0 && this.events[at].states?.[node] === undefined) at -= 1;
    return this.events[at]?.states[node];
  }

  /** The violation, if it happens at this event. Only a recorded run continues after it. */
  violationAt(index) {
    return index === (this.violation?.index ?? this.last) ? this.violation : null;
  }

  /** Loads events until `isEnough()`, or until the run ends. */
  async loadUntil(isEnough) {
    while (this.end === null && !isEnough()) {
      // The server replays the run from the start for each request, so we ask for ever larger
      // parts.
      const from = this.events.length;
      this.loading ??= this.record(this.script, from, from + Math.max(LOOK_AHEAD, from >> 1))
        .then((part) => this.append(part))
        .finally(() => (this.loading = null));
      await this.loading;
    }
  }

  append({ events, code, end, violation, has_spare_nodes: hasSpareNodes = false }) {
    for (const event of events) {
      const index = this.events.push(event) - 1;
      for (const message of event.sent ?? []) {
        this.messages.set(message.id, message);
        if (message.is_response) this.hasResponses = true;
        const hasItsColor = ({ color }) => color === message.color;
        if (!message.is_response || ![...this.kinds.values()].some(hasItsColor))
          this.kinds.set(message.kind, message);
      }
      for (const [id, dropped] of event.ended ?? [])
        this.fates.set(id, { index, at: event.at, dropped });
    }
    Object.assign(this.code, code);
    this.end = end;
    this.violation = violation;
    this.hasSpareNodes = hasSpareNodes;
    this.marked = new Set(violation?.marked);
  }

  /** The state after an event. The next call may change it. */
  at(index) {
    const nearest = Math.min(Math.floor(index / CHECKPOINT_INTERVAL), this.checkpoints.length - 1);
    if (index < this.moment.index || this.moment.index < nearest * CHECKPOINT_INTERVAL) {
      this.moment = new Moment(this.checkpoints[nearest]);
    }
    while (this.moment.index < index) {
      this.moment.apply(this.events[this.moment.index + 1]);
      if (this.moment.index === this.checkpoints.length * CHECKPOINT_INTERVAL) {
        this.checkpoints.push(new Moment(this.moment));
      }
    }
    return this.moment;
  }

  /** The index of the last event at or before a time. */
  indexAt(time) {
    let [low, high] = [0, this.last];
    while (low < high) {
      const middle = (low + high + 1) >> 1;
      if (this.events[middle].at <= time) low = middle;
      else high = middle - 1;
    }
    return low;
  }

  /** A new run that is the same up to an event and a time, and continues with a command. */
  branch(index, time, command) {
    // A script can name the place after a step or after a command, but not after a lost message.
    const isPlace = (event, at) => at <= index && (event.node || event.done !== event.command);
    const last = this.events.findLastIndex(isPlace);
    const { done, steps, at } = this.events[last];
    const commands = this.commands.slice(0, done);
    if (steps > 0) commands.push(`step ${steps}`);
    // The simulator has nanoseconds, so one microsecond less never reaches the next step.
    const wait = Math.floor(time) - at - 1;
    if (wait > 0) commands.push(`run ${wait}us`);
    const run = new Run([...commands, command], this.record);
    const events = this.events.slice(0, last + 1);
    run.append({ events, code: this.code, end: null, violation: null });
    return run;
  }
}
