// Draws Chord: each node at its id, the ids that it serves, one node's fingers, and the hops of the
// last lookup. The ring is to scale, except that it stretches where nodes would overlap. In a
// simulated run about a key, that key's replicas take the place of the fingers.

import { angle, arc, point, ring, spread, stretch } from "./geometry.js";
import { drawGroups, drawValues, replicaTable, replicasAt } from "./replicas.js";
import { drawFingers, drawHops, drawKey, fingerTable, listHops } from "./routing.js";
import { element, patch, set, svg } from "/page/dom.js";
import { label } from "/page/flow.js";
import { count, short, some } from "/page/format.js";
import { clamp, isSameList, list, text as textOf } from "/page/values.js";

/** Above this many nodes, their names are written around the outside of the circle. */
const FEW = 16;

export function legend(scene) {
  const entries = [
    ["lookup", { class: "line-hop" }],
    ["key", { class: "diamond" }],
    ["ids served", { class: "line-arc" }],
  ];
  const { replicas } = focusOf(scene);
  if (replicas?.hasVotes) {
    const group = (isLeased) => ({ class: "group", "data-leased": isLeased });
    return [["group with a lease", group(true)], ["without one", group(false)], entries[0]];
  }
  if (replicas) return [entries[0], entries[2]];
  if (scene.area.isThin) return entries.slice(0, 2);
  const hasCopies = scene.nodes.some(({ state }) => state?.replica_keys > 0 && state.keys > 0);
  // With enough room, the entries stay, so that selecting a node does not resize the ring.
  const isWide = scene.shows("state") && scene.area.width > scene.area.rem * 32;
  const kinds = isWide || focusOf(scene).hasFingers ? ["finger", "successor", "predecessor"] : [];
  return [
    ...entries,
    ...kinds.map((kind) => [kind, { class: `line-${kind}` }]),
    hasCopies && ["1+2 keys: its own, plus copies"],
  ];
}

export function describe({ name, label: caption, state, service }, scene) {
  if (!state.node) return {};
  const { replicas } = focusOf(scene);
  const { keys, replica_keys: copies, phase } = state;
  // A simulated node has only its id. A real one has a service name too, and its label shows one.
  const other = caption === service ? `id ${short(state.node.id, 5)}` : service;
  const detail = service && !scene.area.isLow && other;
  if (phase !== "member") return { role: phase, detail, color: "warn" };
  if (!state.ready) return { role: "waiting", detail, color: "warn" };
  if (replicas) {
    const serves = replicas.rows.some((row) => row.serves && row.node.name === name);
    return { role: serves ? "serves" : "" };
  }
  if (!copies) return { role: keys > 0 ? some(keys, "key") : "", detail };
  if (keys > 0) return { role: `${count(keys)}+${count(copies)} keys`, detail };
  return { role: copies === 1 ? "1 copy" : `${count(copies)} copies`, detail };
}

/** Also gives the area `angleOf(id)`. A registry is not on the ring, so it goes in a corner. */
export function place(nodes, area) {
  const { bits, members } = ring(nodes);
  if (area.isThin && members.length < nodes.length) area.x += area.rem * 1.3;
  const { x, y, rem, isCompact, isLow } = area;
  const isCrowded = nodes.length > FEW;
  const [across, down] = isCompact ? [1, 1] : isCrowded ? [3.3, 3.3] : [6.8, isLow ? 1.3 : 4];
  area.ring = Math.max(rem, Math.min(x - across * rem, y - down * rem));
  const largest = rem * (isCrowded ? 0.5 : isLow || isCompact || nodes.length > 8 ? 0.85 : 1.2);
  area.radius = clamp((area.ring * 2) / nodes.length, rem * 0.25, largest);
  const angles = members.map((member) => member.angle);
  const gap = area.radius * 2.2 + (isCompact || members.length > 8 ? 0 : rem * 1.8);
  // A small replicated ring in the simulator needs room for its groups and values.
  const hasGroups = members.some(({ view }) => view.votes && view.group_size > 1);
  const roomy = hasGroups && members.length <= 5 ? 5 / members.length : 0;
  const moved = spread(angles, Math.max(gap / area.ring, roomy));
  area.angleOf = (id) => stretch(angle(id, bits), angles, moved);
  const spot = (node) => {
    const index = members.findIndex((member) => member.node === node);
    if (index < 0) return { x: rem * 2.5, y: rem * 1.4, side: "below" };
    const at = point(area.ring, moved[index]);
    const isAside = isLow || Math.abs(at.x) > area.ring * 0.6;
    const side = isAside ? (at.x < 0 ? "left" : "right") : at.y < 0 ? "above" : "below";
    return { x: x + at.x, y: y + at.y, side };
  };
  return new Map(nodes.map((node) => [node.name, spot(node)]));
}

/** The last lookup of a client: its id and its path. The fields come from `labels::path`. */
function lookupAt({ run, index }) {
  for (let at = index; at >= 0; at -= 1) {
    const { node, sent, states, text } = run.events[at];
    if (text.startsWith("A client sends")) return null;
    const forwarded = sent?.find((message) => message.fields[1]?.[0] === "hop")?.fields;
    const [id, ...hops] = forwarded ?? states?.[node]?.lookup ?? [];
    if (!id) continue;
    const path = hops.map(([, hop]) => {
      const [name, reason, silence] = hop.split(", ");
      return { id: name.slice(1), reason, responded: !silence };
    });
    return { id: BigInt(id[1]), name: id[1], path };
  }
  return null;
}

/** What the drawing and the table show. It stays the same object while it does not change. */
let shown = {};

function focusOf(scene) {
  // For a live ring, `observe` has chosen the focus.
  if (scene.focus) return scene.focus;
  // A lesson introduces the fingers together with their table.
  const showsState = scene.shows("state");
  const { run, index, nodes, selection } = scene;
  const key = `${scene.runNumber} ${index} ${selection?.nodes} ${showsState}`;
  if (key === shown.key) return shown.focus;
  const acting = run.events.findLast((event, at) => at <= index && event.node && !event.is_routine);
  const name = selection?.nodes?.at(-1) ?? acting?.node ?? nodes[0]?.name;
  const lookup = lookupAt(scene);
  const { bits, members } = ring(nodes);
  const replicas = replicasAt(scene, members);
  const hasFingers = showsState && !replicas;
  const hops = `${lookup?.id} ${JSON.stringify(lookup?.path)}`;
  const inputs = [name, hasFingers, replicas?.key, hops, ...nodes];
  if (isSameList(shown.inputs, inputs)) {
    shown.key = key;
    return shown.focus;
  }
  const member = members.find((each) => `n${each.at}` === name);
  const nameOf = (id) => `n${id}`;
  shown = { key, inputs, focus: { bits, members, member, lookup, replicas, hasFingers, nameOf } };
  return shown.focus;
}

export class Backdrop {
  constructor() {
    this.element = svg("g.chord-ring");
  }

  update(scene) {
    const [focus, { area, radius }] = [focusOf(scene), scene];
    if (focus === this.focus && area === this.area) return;
    this.focus = focus;
    this.area = area;
    const { bits, members, member, lookup, replicas, hasFingers, nameOf } = focus;
    const { ring: rim, angleOf, rem } = area;
    const circle = { rim, angleOf, radius, rem };
    const serving = members.filter(
      (each) => each.view.ready && each.after !== null && each.node.status !== "down",
    );
    const served = (each) =>
      svg("path", {
        class: each === member && hasFingers ? "arc chosen" : "arc",
        d: arc(rim, angleOf(each.after), angleOf(each.at)),
      });
    const hasNames = scene.isCrowded && !area.isCompact;
    const named = hasNames ? chooseNamed(focus, angleOf, (rem * 0.8) / rim) : [];
    const power = String(bits).replace(/\d/g, (digit) => "⁰¹²³⁴⁵⁶⁷⁸⁹"[digit]);
    set(this.element, { transform: `translate(${area.x} ${area.y})` });
    patch(
      this.element,
      replicas && svg("g.groups", drawGroups(replicas, circle)),
      svg("circle.rim", { r: rim }),
      label({ x: rem * 1.8 - area.x, y: area.y - rem * 0.7 }, `2${power} ids`),
      !replicas?.hasVotes && svg("g.arcs", serving.map(served)),
      named.map(({ node, at }) => drawName(node, angleOf(at), rim + radius + 4)),
      hasFingers &&
        member?.node.status === "up" &&
        svg("g.fingers", drawFingers(member, circle, nameOf)),
      lookup && drawHops(lookup.path, circle),
      lookup &&
        !replicas &&
        drawKey(lookup.id, point(rim - radius - rem * 0.6, angleOf(lookup.id))),
      replicas && svg("g.values", drawValues(replicas, circle)),
    );
  }
}

/** The members whose names are at least `gap` radians apart, preferring those in focus. */
function chooseNamed({ members, member, lookup }, angleOf, gap) {
  const isHop = (each) => lookup?.path.some((hop) => hop.id === String(each.at));
  const named = new Map();
  for (const each of [member, ...members.filter(isHop), ...members].filter(Boolean)) {
    const theta = angleOf(each.at);
    const isClose = (other) => Math.cos(other - theta) > Math.cos(gap);
    if (![...named.values()].some(isClose)) named.set(each, theta);
  }
  return [...named.keys()];
}

/** The name of a node, along the radius. */
function drawName(node, theta, distance) {
  const isLeft = theta > Math.PI;
  const degrees = (theta * 180) / Math.PI + (isLeft ? 90 : -90);
  const position = { x: isLeft ? -distance : distance, transform: `rotate(${degrees})` };
  const anchor = { dy: "0.35em", "text-anchor": isLeft ? "end" : "start" };
  return svg("text.ring-name", { ...position, ...anchor }, node.label ?? node.name);
}

export class Details {
  constructor() {
    this.element = element("section.routing", { tabindex: 0 });
  }

  update(scene) {
    const focus = focusOf(scene);
    if (focus === this.focus || !focus.member) return;
    this.focus = focus;
    const { bits, member, lookup, replicas, nameOf } = focus;
    set(this.element, { "aria-label": replicas ? "Replicas" : "Routing" });
    if (replicas) return patch(this.element, replicaTable(replicas));
    const { predecessor, successors, ready } = member.view;
    const path = lookup?.path ?? [];
    const names = (peers) =>
      list(peers)
        .map((peer) => nameOf(textOf(peer?.id)))
        .join(", ") || "none";
    const range = `(${short(ready?.after, 12)}, ${short(ready?.to, 12)}]`;
    const fact = (name, value) => element("p", element("span.soft", `${name} `), value);
    const isDown = member.node.status === "down";
    patch(
      this.element,
      fingerTable(member, bits, path, nameOf),
      element(
        "div",
        fact("Predecessor", names(predecessor ? [predecessor] : [])),
        fact("Successors", names(successors)),
        fact("Serves", ready && !isDown ? range : "nothing"),
        lookup && element("h3", `Lookup of ${lookup.name}`),
        element("ol.hops#chord-path", listHops(path, nameOf)),
      ),
    );
  }
}
