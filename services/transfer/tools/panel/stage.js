// Draws the clients facing the server. In the simulator, each client's newest transfer also gets a
// time-sequence diagram. All diagrams use the same time scale.

import { Sequence, duration, sequenceLegend } from "./sequence.js";
import { element, memo, patch } from "/page/dom.js";
import { backdropOf, box, label, shift, wire, wireKind } from "/page/flow.js";
import { inColumn } from "/page/stage.js";
import { number } from "/page/values.js";

const SERVER = "n1";
/** The diagrams show the transfers of this many events. */
const EVENTS_LIMIT = 5000;

const protocolOf = (transfer) => (transfer.is_stop_and_wait ? "stop-and-wait" : "window");

/** The console observes only servers. */
const isServer = (node) => node.name === SERVER || Boolean(node.service);

export function describe({ name, service, state }) {
  if (service) return { role: "server", detail: `UDP port ${number(state.port)}` };
  if (name === SERVER)
    return { role: "server", detail: state.file ? `file of ${state.file / 1000} kB` : "no file" };
  const transfer = state.transfers.at(-1);
  if (!transfer) return { role: "client" };
  const detail =
    transfer.in_flight > 0 ? `${transfer.in_flight} B in flight` : `${transfer.done} B done`;
  return { role: protocolOf(transfer), detail };
}

export function place(nodes, area) {
  const { width, rem, isCompact } = area;
  const clients = nodes.filter((node) => !isServer(node));
  return new Map([
    ...inColumn(nodes.filter(isServer), width - rem * (isCompact ? 2.5 : 4), "below", area),
    ...inColumn(clients, rem * (isCompact ? 2 : 10), "left", area),
  ]);
}

/** Where the clients of a live server are drawn. */
export const clientsOf = (server, { places, area }) => ({
  x: area.rem * 2.4,
  y: places.get(server.name).y,
});

export const Backdrop = backdropOf((scene) => {
  const { nodes, places } = scene;
  const clients = nodes.filter((node) => !isServer(node));
  const drawPaths = (server) => {
    const end = places.get(server.name);
    if (clients.length > 0)
      return clients.map((node) => wire(places.get(node.name), end, wireKind(node, server)));
    const at = clientsOf(server, scene);
    return [
      wire(at, end, wireKind(server)),
      box(shift(at, -2, -1.3), shift(at, 2, 1.3), "quiet"),
      label(at, "clients", "title"),
    ];
  };
  return nodes.filter(isServer).map(drawPaths);
});

export class Details {
  constructor() {
    this.charts = element("div.sequences");
    /** The diagram of each client, by name. A diagram measures its own width, so it is kept. */
    this.sequences = new Map();
    this.none = element("p.soft", "Click a client and send it a request to start a transfer.");
    this.element = element("div", this.none, this.charts, sequenceLegend());
  }

  update(scene) {
    const transfers = [...newestTransfers(scene)].sort(([a], [b]) => a.localeCompare(b));
    const longest = Math.max(
      scene.latency / 250,
      ...transfers.map(([, transfer]) => transfer.took),
    );
    // The axis grows in steps, so that the picture rests in between.
    const magnitude = 10 ** Math.floor(Math.log10(longest));
    const to = magnitude * [1, 2, 3, 4, 6, 8, 10].find((factor) => longest <= factor * magnitude);
    for (const [name] of transfers) {
      if (!this.sequences.has(name)) this.sequences.set(name, new Sequence());
    }
    const charts = transfers.map(([name]) =>
      memo(name, [], () => this.sequences.get(name).element),
    );
    patch(this.charts, charts);
    for (const [name, transfer] of transfers) {
      const status = `${transfer.outcome ?? "running for"} ${duration(transfer.took)}`;
      const title = `${name}, ${protocolOf(transfer)}: ${status}`;
      this.sequences.get(name).update({ ...transfer, title, to });
    }
    this.none.hidden = transfers.length > 0;
  }
}

/** The newest transfer of each client by its name. Times are milliseconds since it began. */
function newestTransfers(scene) {
  const transfers = new Map();
  const events = scene.run.events.slice(Math.max(0, scene.index - EVENTS_LIMIT), scene.index + 1);
  for (const event of events) {
    for (const [name, state] of Object.entries(event.states ?? {}))
      addState(transfers, name, state, event.at);
    for (const message of event.sent ?? []) addMessage(transfers, message, scene);
    for (const [name, status] of Object.entries(event.statuses ?? {}))
      if (status === "down") end(transfers.get(name), "crashed after", event.at);
  }
  for (const transfer of transfers.values()) {
    end(transfer, null, scene.time);
    transfer.progress.push([transfer.took, transfer.progress.at(-1)[1]]);
  }
  return transfers;
}

const since = (transfer, time) => (time - transfer.began) / 1000;

function end(transfer, outcome, time) {
  if (transfer && !transfer.outcome)
    Object.assign(transfer, { outcome, took: since(transfer, time) });
}

function addState(transfers, name, state, time) {
  const [own, known] = [state.transfers.findLast((side) => side.is_client), transfers.get(name)];
  if (known && !state.transfers.some((side) => side.is_client && side.port === known.port))
    end(known, state.succeeded === known.port ? "done after" : "failed after", time);
  // The ports of a node count up.
  if (own && (!known || known.outcome === "crashed after" || BigInt(known.port) < BigInt(own.port)))
    transfers.set(name, { ...own, began: time, progress: [[0, 0]], losses: [], packets: [] });
  for (const side of state.transfers.filter((transfer) => !transfer.is_sender)) {
    const transfer = transfers.get(side.is_client ? name : `n${side.peer}`);
    if (transfer?.port !== side.port || transfer.outcome) continue;
    transfer.size = side.size;
    transfer.progress.push([since(transfer, time), side.done]);
  }
}

function addMessage(transfers, message, { run, index, time }) {
  const fields = Object.fromEntries(message.fields);
  const transfer = transfers.get(message.from === SERVER ? message.to : message.from);
  if (transfer?.port !== fields["client's port"] || transfer.outcome || message.is_routine) return;
  const fate = run.fates.get(message.id);
  const hasEnded = fate?.index <= index;
  const isLost = Boolean(message.dropped || (hasEnded && fate.dropped));
  const endedAt = hasEnded ? fate.at : message.dropped ? message.sent : time;
  const [sent, ended] = [since(transfer, message.sent), since(transfer, endedAt)];
  if (!fields.length) {
    if (isLost) transfer.losses.push([ended, transfer.progress.at(-1)[1]]);
    return;
  }
  const [offset, length] = [Number(fields.offset), Number(fields.length)];
  const isRepeated = offset < (transfer.sentEnd ?? 0);
  transfer.sentEnd = Math.max(transfer.sentEnd ?? 0, offset + length);
  transfer.packets.push({ sent, ended, offset, length, label: message.text, isLost, isRepeated });
}
