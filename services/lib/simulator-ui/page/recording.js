// Turns a recording of real processes into a run that the page can play.
//
// A recording consists of lines of JSON. The first describes the run: its `nodes`, its `faults`,
// its `violation`, whether it `is_simulated`, and `ended_us`. If the run was cut, `from_us` and
// `until_us` say where. Every other line is `[TIME, KIND, ...]`, which the Reader's method of that
// name handles. Bodies, states and log lines come from the tested program, and can be anything.

import { Run } from "./run.js";
import { title, truncate } from "/page/format.js";
import { record, text } from "/page/values.js";

/** The page finds events by their time, so simultaneous ones are moved this many µs apart. */
const INSTANT = 0.001;
/** In real time: how many µs a step lasts, and how long a node may take to react to a client. */
const STEP_DURATION = 20_000;
const REACTION_TIME = 100_000;
/** Any further message types share one color and one checkbox. */
const KINDS_LIMIT = 24;
const COLORS = 8;
const REQUESTS_LIMIT = 100;
const LABEL_LIMIT = 24;
const SUMMARY_LIMIT = 70;
const HEADER_FIELDS = new Set(["type", "msg_id", "in_reply_to"]);
/** There can be hundreds of clients, so they are drawn as one. */
const CLIENTS = "clients";

/** A sentence may begin with a node's name, which stays as it is. */
const capitalize = (words) => (/^\w\d/.test(words) ? words : title(words));

const laneOf = (name) => (name.startsWith("c") ? CLIENTS : name);

/** JavaScript would round a 64-bit number, so it becomes a string. */
const keepDigits = (_name, value, context = null) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) ? (context?.source ?? value) : value;

// A run can have hundreds of thousands of messages and steps, so they keep as little as possible.
class Message {
  arrives = Infinity;
  dropped = null;
  is_routine = false;
  /** The step at which it was delivered or dropped. */
  end = null;

  /** `line` is its entry, `step` has sent it, and `group` is shared by messages of its type. */
  constructor({ id, receiver, body, line, sent, step, group }) {
    this.id = id;
    this.sender = step.actor;
    this.receiver = receiver;
    this.from = step.node;
    this.to = laneOf(receiver);
    this.line = line;
    this.sent = sent;
    this.step = step;
    this.group = group;
    this.kind = text(body.type) || "a message";
    this.color = group.color;
    this.is_response = body.in_reply_to !== undefined;
    this.requestId = this.is_response ? undefined : body.msg_id;
  }

  get body() {
    return record(JSON.parse(this.line, keepDigits).at(-1));
  }

  get isHidden() {
    return this.group.isHidden;
  }

  get start() {
    return { at: this.step.at, progress: 0 };
  }

  get text() {
    return truncate(this.kind, LABEL_LIMIT);
  }

  get fields() {
    return Object.entries(this.body).map(([name, value]) => [name, JSON.stringify(value)]);
  }

  /** Such as `write (key 1, value 4)`. */
  get summary() {
    const fields = this.fields.filter(([name]) => !HEADER_FIELDS.has(name));
    const content = truncate(fields.map((field) => field.join(" ")).join(", "), SUMMARY_LIMIT);
    return content ? `${this.text} (${content})` : this.text;
  }
}

/** An event as run.js expects it: a step of `actor`, the loss of a message, or a `note`. */
class Step {
  /** The message that was delivered or dropped. */
  message = null;
  droppedBy = null;
  sent = [];
  log = null;
  states = null;
  statuses = null;
  links = null;
  note = null;
  isTimer = false;
  is_routine = false;
  /** The number of steps up to this one that are not hidden. */
  position = 0;

  constructor(index, at, actor) {
    this.index = index;
    this.at = at;
    this.actor = actor;
    this.node = actor && laneOf(actor);
  }

  get ended() {
    return this.message ? [[this.message.id, this.droppedBy]] : [];
  }

  get tag() {
    return this.log && truncate(this.log.split("\n", 1)[0], LABEL_LIMIT);
  }

  get text() {
    const { actor, message, note } = this;
    if (note) return note;
    const incoming = message && `${message.summary} from ${message.sender}`;
    if (!actor) return `${incoming} to ${message.receiver} is dropped by ${this.droppedBy}`;
    const cause = message ? `receives ${incoming}` : this.isTimer && "runs a timer";
    const actions = [cause, this.sent.length > 0 && `sends ${this.describeSent()}`].filter(Boolean);
    const otherwise = this.log === null ? "reports its state" : "writes to its log";
    return `${actor} ${actions.join(", and ") || otherwise}`;
  }

  describeSent() {
    const sent = this.sent.filter((message) => message.id >= 0);
    if (sent.length > 4) return `${sent.length} messages`;
    const target = ({ receiver, dropped }) => (dropped ? `${receiver} (dropped)` : receiver);
    const groups = Map.groupBy(sent, (each) => (sent.length === 1 ? each.summary : each.text));
    return [...groups].map(([what, to]) => `${what} to ${to.map(target).join(", ")}`).join(" and ");
  }
}

/** What the Reader remembers about a node, a client or a service. */
class Actor {
  status = "up";
  /** The step that it is taking, and when that step is over in real time. */
  step = null;
  overAt = 0;
  isAtTimer = false;
  /** The last step that has sent a message or reported a state. Later output can't precede it. */
  floor = 0;
  /** The last steps that have received a request since it sent its last message. */
  requests = [];
  /** The ids of the messages that have arrived during a pause. */
  unread = [];
}

/** Groups a recording's entries into steps. */
class Reader {
  steps = [];
  actors = new Map();
  groups = new Map();
  messages = new Map();
  /** The step at which each fault began. */
  faults = new Map();
  marked = new Set();
  blockedLinks = [];

  constructor(about) {
    this.about = about;
    this.now = about.from_us;
    this.note(about.from_us === 0 ? "the run begins" : "this part of the run begins");
    this.steps[0].statuses = Object.fromEntries(about.nodes.map((node) => [node, "up"]));
  }

  read(line) {
    const entry = JSON.parse(line);
    this.previousLine = this.line;
    this.line = line;
    this.advance(entry[0]);
    this[entry[1]](...entry.slice(2));
  }

  addStep(name = null) {
    const at = Math.max(this.now, (this.steps.at(-1)?.at ?? -1) + INSTANT);
    const step = new Step(this.steps.length, at, name);
    this.steps.push(step);
    const isEvidence = ([client, time]) => time === this.now && client === name;
    if (step.node === CLIENTS && this.about.violation?.steps.some(isEvidence))
      this.marked.add(step);
    return step;
  }

  actor(name) {
    return this.actors.get(name) ?? this.addActor(name);
  }

  addActor(name) {
    this.steps[0].statuses[laneOf(name)] ??= "up";
    return this.actors.set(name, new Actor()).get(name);
  }

  /**
   * The step that has produced some output. In real time we can only infer it: it is the step that
   * received the output's `cause` if the node has been silent since, or else the newest one.
   */
  stepOf(name, cause = null) {
    const actor = this.actor(name);
    const isOver = !this.about.is_simulated && actor.overAt < this.now;
    if (cause?.index > actor.floor) return cause;
    if (!actor.step || isOver || actor.step.node === CLIENTS) {
      actor.step = this.addStep(name);
      actor.step.isTimer = actor.isAtTimer;
      actor.overAt = Infinity;
    }
    actor.overAt = Math.min(actor.overAt, this.now + STEP_DURATION);
    return actor.step;
  }

  groupOf(body) {
    const type = text(body.type) || "no type";
    const own = type.endsWith("_ok") ? type.slice(0, -3) : type;
    const kind = this.groups.has(own) || this.groups.size < KINDS_LIMIT ? own : "other types";
    if (!this.groups.has(kind)) {
      this.groups.set(kind, { kind, color: this.groups.size % COLORS, isHidden: false });
    }
    return this.groups.get(kind);
  }

  /** Adds the step that ends a message's flight. A duplicate gets a flight with a negative id. */
  endFlight(message, name, cause) {
    const step = this.addStep(name);
    step.message = message;
    if (message.end) {
      step.message = new Message({ ...message, body: message.body, id: -step.index });
      message.step.sent.push(step.message);
      this.messages.set(step.message.id, step.message);
    }
    step.message.arrives = step.at;
    step.droppedBy = cause;
    message.end = step;
    return step;
  }

  sent(id, sender, receiver, content) {
    const body = record(content);
    const actor = this.actor(sender);
    const isAnswered = ({ message }) =>
      message.requestId === body.in_reply_to && message.sender === receiver;
    const step = this.stepOf(sender, actor.requests.find(isAnswered));
    actor.floor = step.index;
    while (actor.requests[0]?.index <= actor.floor) actor.requests.shift();
    // The receiver needs a lane even if the message never arrives.
    this.actor(receiver);
    const group = this.groupOf(body);
    const { line, now: sent } = this;
    const message = new Message({ id, receiver, body, line, sent, step, group });
    this.messages.set(id, message);
    step.sent.push(message);
  }

  delivered(name, id) {
    const actor = this.actor(name);
    if (actor.status === "paused" && !this.about.is_simulated) {
      actor.unread.push(id);
      return;
    }
    // If the run was cut, the message may have been sent before this part.
    const message = this.messages.get(id);
    actor.step = message && this.endFlight(message, name, null);
    actor.isAtTimer = false;
    actor.overAt = this.now + (message?.from === CLIENTS ? REACTION_TIME : STEP_DURATION);
    if (this.about.is_simulated || message?.requestId === undefined) return;
    actor.requests.push(actor.step);
    if (actor.requests.length > REQUESTS_LIMIT) actor.requests.shift();
  }

  dropped(id, cause) {
    const message = this.messages.get(id);
    if (!message) return;
    if (message.line === this.previousLine && message.sent === this.now) {
      message.dropped = cause;
      message.arrives = message.step.at;
      message.end = message.step;
    } else {
      this.endFlight(message, null, cause);
    }
  }

  /** Most timers find nothing to do, so a timer becomes a step only if it has output. */
  woke(name) {
    Object.assign(this.actor(name), { step: null, isAtTimer: true });
  }

  log(name, lines) {
    const step = this.stepOf(name);
    step.log = step.log === null ? lines : `${step.log}\n${lines}`;
  }

  /** `handled` is the id of the message that has led to the state, if there is one. */
  state(name, state, handled) {
    const actor = this.actor(name);
    const cause = this.messages.get(handled)?.end;
    const isKnown = cause?.actor === name && cause.index >= actor.floor;
    const step = isKnown ? cause : this.stepOf(name);
    actor.floor = step.index;
    const exact = /\d{16}/.test(this.line) ? JSON.parse(this.line, keepDigits).at(-2) : state;
    step.states = { [name]: exact };
  }

  /** A node is "up", "paused" or "down". */
  status(name, status) {
    const actor = this.actor(name);
    if (actor.status === status) return;
    if (!this.steps.at(-1).note) this.addStep().note = `${name} is ${status}`;
    const step = this.steps.at(-1);
    step.statuses = { ...step.statuses, [name]: status };
    if (status === "down") step.states = { ...step.states, [name]: null };
    // A message can trigger a kill and be recorded after it, so only the restart ends the step.
    if (actor.status === "down") this.actors.set(name, new Actor());
    actor.status = status;
    for (const id of actor.unread.splice(0)) {
      if (status === "up") this.delivered(name, id);
      else this.dropped(id, "the kill fault");
    }
  }

  /** The test announces something, such as a fault. */
  note(words) {
    const step = this.addStep();
    const fault = this.about.faults.find(
      (each) => each.began_us === this.now && words.startsWith(each.kind) && !this.faults.has(each),
    );
    step.note = fault ? `Fault: ${fault.kind} ${fault.description}` : capitalize(words);
    if (fault) this.faults.set(fault, step);
  }

  /** The links that drop all messages since the last note, as pairs of indexes of nodes. */
  blocked(links) {
    const { nodes } = this.about;
    const change = (all, isBlocked) => all.map(([from, to]) => [nodes[from], nodes[to], isBlocked]);
    if (String(links) === String(this.blockedLinks)) return;
    this.steps.at(-1).links = [...change(this.blockedLinks, false), ...change(links, true)];
    this.blockedLinks = links;
  }

  /** Moves on to a time, and adds the violation's event if it comes before that time. */
  advance(time) {
    const { violation } = this.about;
    if (violation?.at_us < time && this.violationIndex === undefined) {
      this.now = violation.at_us;
      this.violationIndex = this.steps.length;
      this.note("the violation has happened");
    }
    this.now = time;
  }

  describeViolation() {
    const { invariant, reason, messages } = this.about.violation;
    const steps = new Set([...this.marked, ...messages.map((id) => this.messages.get(id)?.end)]);
    const indexes = [...steps].filter(Boolean).map((step) => step.index);
    const marked = indexes.filter((index) => index < this.violationIndex).sort((a, b) => a - b);
    return { invariant, reason: capitalize(reason), marked, index: this.violationIndex };
  }
}

export class RecordedRun extends Run {
  constructor(recording) {
    super(["setup latency=0"], null);
    const lines = recording.trimEnd().split("\n");
    const about = (this.about = JSON.parse(lines.shift()));
    const reader = new Reader(about);
    for (const line of lines) reader.read(line);
    reader.advance(Math.max(about.until_us ?? about.ended_us, about.violation?.at_us ?? 0) + 1);
    reader.note(about.until_us === null ? "the run ends" : "this part of the run ends");
    this.violation = about.violation && reader.describeViolation();
    this.marked = new Set(this.violation?.marked);
    this.end = "There are no more steps";
    this.events = reader.steps;
    this.messages = reader.messages;
    this.groups = [...reader.groups.values()];
    this.faults = reader.faults;
    this.hideSteps();
  }

  /** Marks the steps that have only hidden messages as routine, so that the player skips them. */
  hideSteps() {
    this.shown = [];
    for (const step of this.events) {
      const isHidden = Boolean((step.message ?? step.sent[0])?.isHidden);
      step.is_routine = isHidden && step.sent.every((message) => message.isHidden);
      if (!step.is_routine) this.shown.push(step);
      step.position = this.shown.length;
    }
    this.logged = this.shown.filter((step) => step.log !== null);
  }
}
