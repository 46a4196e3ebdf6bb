// Draws one moment of a topic's run on its card, with the same drawing as its lessons.

import { Picture } from "./drawing.js";
import { loadDrawing } from "./export.js";
import { describe } from "./plain.js";
import { Run } from "./run.js";
import { readSetup } from "./setup.js";
import { previewOf } from "./source.js";
import { element } from "/page/dom.js";

/** Among more nodes than this, there is no room for the labels of messages. */
const FEW_NODES = 5;

/** The moment at which the most messages of one step are halfway there. */
function busiestMoment(run) {
  const isAllRoutine = [...run.messages.values()].every((message) => message.is_routine);
  const isWanted = (message) => isAllRoutine || !message.is_routine;
  const sentBy = (event) => (event.node && event.sent?.filter(isWanted)) || [];
  const [event] = run.events.toSorted((a, b) => sentBy(b).length - sentBy(a).length);
  const sent = sentBy(event);
  const time = (event.at + (sent[0]?.arrives ?? event.at)) / 2;
  return { run, index: run.indexAt(time), time, sent };
}

/** Takes the place of the `App` for a picture that never moves. */
class Preview {
  player = { isPlaying: false };

  constructor(simulation, frame, module, recording) {
    const run = new Run(simulation.preview.script.split(";"), null);
    run.append(recording);
    this.simulation = simulation;
    this.moment = busiestMoment(run);
    this.setup = readSetup(simulation, run.commands[0]);
    this.picture = new Picture(this, frame, { describe, ...module });
  }

  draw() {
    const moment = this.picture.describe(this.moment, this.setup);
    // The picture is small, so it leaves out the other messages, such as heartbeats.
    const messages = moment.messages
      .filter((message) => this.moment.sent.includes(message))
      .map((message) => (moment.nodes.length > FEW_NODES ? { ...message, text: "" } : message));
    const scene = { ...moment, messages, runNumber: 0, selection: null, shows: () => false };
    this.picture.layOut(scene);
    this.picture.update(scene);
  }
}

/** Returns a frame that loads its picture when the reader scrolls near it. */
export function preview(simulation) {
  const frame = element("div");
  const load = async () => {
    const [module, recording] = await Promise.all([loadDrawing(simulation), previewOf(simulation)]);
    return new Preview(simulation, frame, module, recording);
  };
  const onChange = (entries) => {
    if (!entries.some((entry) => entry.isIntersecting)) return;
    observer.disconnect();
    // The card is still useful without its picture.
    load().catch(console.warn);
  };
  const observer = new IntersectionObserver(onChange, { rootMargin: "100% 0px" });
  observer.observe(frame);
  return element("div.topic-picture.frame", { inert: true }, frame);
}
