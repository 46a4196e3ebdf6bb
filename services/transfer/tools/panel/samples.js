// Records the statistics of each transfer over time. A resumed transfer is a new connection, which
// continues the samples of the old one.

import { isCut, nodesOf } from "/page/state.js";
import { list, number, record, text } from "/page/values.js";

const SAMPLE_MS = 200;
const SAMPLES_LIMIT = 1000;
const TRANSFERS_LIMIT = 200;
/** The throughput is a mean over this time. */
const MEAN_MS = 1000;
/** A client gives up after this time without a response. */
export const IDLE_TIMEOUT_MS = 30_000;

/** The finished and the running connections of a server that carry files, from the oldest. */
export function connectionsOf(node) {
  const { recent, transfers } = record(node.view);
  return [...list(recent).toReversed(), ...list(transfers)]
    .map(record)
    .filter((view) => !view.is_list);
}

export class Recorder {
  /** Each has `server`, `name`, `size`, `began`, `ids` and `samples`. */
  transfers = [];
  /** The periods in which a server was down or partitioned. */
  outages = [];

  observe(state) {
    for (const node of nodesOf(state, "transfer")) {
      const open = this.outages.find(
        (outage) => outage.server === node.key && outage.to === Infinity,
      );
      if (!isCut(node, state.at)) {
        if (open) open.to = state.at;
      } else if (!open) this.outages.push({ server: node.key, from: state.at, to: Infinity });
      // After a restart, the view is that of the old process for a moment.
      if (node.health === "unreachable" || node.viewed < node.started) continue;
      for (const view of connectionsOf(node)) {
        // A download has no size during its handshake.
        if (view.size === 0 && view.state === "running") continue;
        addSample(this.transferOf(node.key, view, state.at), view, state.at);
      }
    }
    this.transfers = this.transfers.slice(-TRANSFERS_LIMIT);
    this.outages = this.outages.slice(-TRANSFERS_LIMIT);
  }

  transferOf(server, view, at) {
    const known = this.transfers.findLast((transfer) => transfer.ids.includes(view.id));
    if (known) return known;
    const name = text(view.name);
    const size = number(view.size);
    const isResumed = (transfer) =>
      view.resumed_from > 0 && transfer.name === name && transfer.size === size;
    const transfer = this.transfers.findLast(isResumed) ?? {
      server,
      name,
      size,
      began: at,
      ids: [],
      samples: [],
    };
    if (transfer.ids.length === 0) this.transfers.push(transfer);
    transfer.ids.push(view.id);
    return transfer;
  }
}

function addSample(transfer, view, at) {
  if (view.id !== transfer.ids.at(-1)) return;
  const [last, state] = [transfer.samples.at(-1), text(view.state)];
  const isSame = last && last.id === view.id && last.state === state;
  if (isSame && (state !== "running" || at < last.at + SAMPLE_MS)) return;
  const own = transfer.samples.filter((sample) => sample.id === view.id);
  const before = own.findLast((sample) => sample.at <= at - MEAN_MS) ?? own[0];
  const [done, sent, lost] = [view.done, view.sent, view.lost].map((value) => number(value));
  transfer.samples.push({
    id: view.id,
    at,
    state,
    done,
    sent,
    lost,
    seconds: (at - transfer.began) / 1000,
    resumedFrom: number(view.resumed_from),
    throughput: before
      ? (Math.max(0, done - before.done) * 1000) / Math.max(SAMPLE_MS, at - before.at)
      : 0,
    rate: number(view.rate),
    cwnd: number(view.cwnd),
    inFlight: number(view.in_flight),
    rttMs: number(view.smoothed_rtt_us) / 1000,
  });
  if (transfer.samples.length > SAMPLES_LIMIT)
    transfer.samples = transfer.samples.filter((_, index) => index % 2 === 0);
}
