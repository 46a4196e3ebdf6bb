// Draws Chord in the simulator: each node at its id, the ids that it serves, one node's fingers,
// and the hops of the last lookup.

import { angle, arc, point, ring } from "./geometry.js";
import { drawFingers, drawHops, drawKey, fingerOf, fingerTable, listHops } from "./routing.js";
import { element, patch, set, svg } from "/page/dom.js";
import { some } from "/page/format.js";
import { isSameList } from "/page/values.js";

/** Above this many nodes, their names are written around the outside of the circle. */
const FEW = 16;

const nameOf = (id) => `n${id}`;

export function describe({ state }) {
  const copies = state.replica_keys > 0 ? "copy" : "";
  const keys = state.keys > 0 ? some(state.keys, "key") : copies;
  if (state.phase !== "member") return { role: state.phase, color: 2 };
  return state.ready ? { role: keys, color: 0 } : { role: "waiting", color: 3 };
}

export function place(nodes, area) {
  const bits = Math.max(...nodes.map((node) => node.state?.bits ?? 3));
  const angles = nodes.map((node) => angle(BigInt(node.name.slice(1)), bits));
  const gaps = angles.map((theta, at) => (angles[at + 1] ?? angles[0] + 2 * Math.PI) - theta);
  const margin = area.rem * (nodes.length > FEW ? 3.3 : 3.9);
  area.ring = Math.max(area.rem * 3, Math.min(area.width, area.height) / 2 - margin);
  const room = Math.min(...gaps.filter((gap) => gap > 0)) * area.ring * 0.44;
  // Nodes with close ids overlap rather than become too small to click.
  const radius = Math.max(room, area.rem * 0.25);
  area.radius = Math.min(radius, area.rem * (nodes.length > FEW ? 0.5 : 1.3));
  const spot = (theta) => {
    const { x, y } = point(0, area.ring, theta);
    const sides = Math.abs(x) > area.ring * 0.6 ? ["left", "right"] : ["above", "below"];
    return { x: area.x + x, y: area.y + y, side: sides[Number((sides[0] === "left" ? x : y) > 0)] };
  };
  return new Map(nodes.map((node, at) => [node.name, spot(angles[at])]));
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
    return { id: BigInt(id[1]), path };
  }
  return null;
}

/** What the drawing and the table show. It stays the same object while it does not change. */
let shown = {};

function focusOf(scene) {
  const { run, index, nodes, selection } = scene;
  const key = `${scene.runNumber} ${index} ${selection?.nodes}`;
  if (key === shown.key) return shown.focus;
  const acting = run.events.findLast((event, at) => at <= index && event.node && !event.is_routine);
  const name = selection?.nodes?.at(-1) ?? acting?.node ?? nodes[0]?.name;
  const lookup = lookupAt(scene);
  const inputs = [name, `${lookup?.id} ${JSON.stringify(lookup?.path)}`, ...nodes];
  if (isSameList(shown.inputs, inputs)) {
    shown.key = key;
    return shown.focus;
  }
  const { bits, members } = ring(nodes.map((node) => ({ ...node, name: node.name.slice(1) })));
  const member = members.find((each) => `n${each.at}` === name);
  shown = { key, inputs, focus: { bits, members, member, lookup } };
  return shown.focus;
}

export class Backdrop {
  constructor() {
    this.element = svg("g.chord-ring");
  }

  update(scene) {
    const [focus, { area, radius }] = [focusOf(scene), scene];
    // A lesson introduces the fingers together with their table.
    const hasFingers = scene.shows("state");
    if (focus === this.focus && area === this.area && hasFingers === this.hasFingers) return;
    this.hasFingers = hasFingers;
    this.focus = focus;
    this.area = area;
    const { bits, members, member, lookup } = focus;
    const circle = { middle: 0, rim: area.ring, bits };
    const serving = members.filter((each) => each.view.ready && each.node.status !== "down");
    const served = (each) =>
      svg("path", {
        class: each === member ? "arc chosen" : "arc",
        d: arc(0, area.ring, each.from, each.angle),
      });
    const inside = area.ring - radius - area.rem * 0.6;
    const named = members.length > FEW ? chooseNamed(focus, (area.rem * 0.7) / area.ring) : [];
    set(this.element, { transform: `translate(${area.x} ${area.y})` });
    patch(
      this.element,
      svg("circle.rim", { r: area.ring }),
      serving.map(served),
      named.map((each) => drawName(each, area.ring + radius + 4)),
      hasFingers && member?.node.status === "up" && drawFingers(member, circle, nameOf),
      lookup && drawHops(lookup.path, circle).map((hop) => hop.shape),
      lookup && drawKey(lookup.id, point(0, inside, angle(lookup.id, bits))),
    );
  }
}

/** The members whose names are at least `gap` radians apart, preferring those in focus. */
function chooseNamed({ members, member, lookup }, gap) {
  const isHop = (each) => lookup?.path.some((hop) => hop.id === String(each.at));
  const named = [];
  for (const each of [member, ...members.filter(isHop), ...members].filter(Boolean)) {
    const isClose = (other) => Math.cos(other.angle - each.angle) > Math.cos(gap);
    if (!named.some(isClose)) named.push(each);
  }
  return named;
}

/** The name of a node, along the radius. */
function drawName(member, distance) {
  const isLeft = member.angle > Math.PI;
  const degrees = (member.angle * 180) / Math.PI + (isLeft ? 90 : -90);
  const position = { x: isLeft ? -distance : distance, transform: `rotate(${degrees})` };
  const anchor = { dy: "0.35em", "text-anchor": isLeft ? "end" : "start" };
  return svg("text.ring-name", { ...position, ...anchor }, `n${member.at}`);
}

export class Details {
  constructor() {
    this.element = element("div.routing");
  }

  update(scene) {
    const focus = focusOf(scene);
    if (focus === this.focus || !focus.member) return;
    this.focus = focus;
    const { bits, member, lookup } = focus;
    const { predecessor, successors = [], ready } = member.view;
    const path = lookup?.path ?? [];
    const step = path.findIndex((hop) => hop.id === String(member.at));
    const names = (peers) => peers.map((peer) => `n${peer.id}`).join(", ") || "none";
    const fact = (name, value) => element("p", element("span.soft", `${name} `), value);
    const isDown = member.node.status === "down";
    patch(
      this.element,
      fingerTable(member, bits, step < 0 ? null : fingerOf(path[step + 1]), nameOf),
      element(
        "div",
        fact("Predecessor", names(predecessor ? [predecessor] : [])),
        fact("Successors", names(successors)),
        fact("Serves", ready && !isDown ? `(${ready.after}, ${ready.to}]` : "nothing"),
        lookup && element("h3", `Lookup of ${lookup.id}`),
        element("ol.hops", listHops(path, nameOf)),
      ),
    );
  }
}
