// Injects and heals faults, controls services, and turns the example traffic on or off. Each
// request rejects with an Error whose message can be shown to the user.

import { atMostOnce, postJson } from "./http.js";

const change = (path, body) => atMostOnce((headers) => postJson(path, body, headers));

/** Injects a fault, such as {fault: "loss", probability: 0.2}, into the node with this key. */
export const injectFault = (node, fault) => change("/faults", { node, ...fault });

/**
 * Asks the supervisor of `ensemble up` to act on a service.
 * @param {"start" | "stop" | "kill" | "resume"} verb
 * @param {string} name
 */
export const control = (verb, name) => change("/control", { verb, name });

/** Turns the console's example requests on or off. */
export const switchTraffic = (isOn) => postJson("/traffic", { is_on: isOn });

/** Says where to break a node that runs on another machine. */
export const otherMachine = ({ service, host }) =>
  `${service} runs on another machine. Use the console on ${host}.`;

/** Explains why a node cannot accept faults right now, or returns "" if it can. */
export function faultsUnavailable(app, node) {
  if (!app.live) return "You are viewing the past. Go live to inject faults.";
  if (node.faults_on) return "";
  if (node.is_remote) return otherMachine(node);
  return app.state.supervised
    ? `Fault injection is disabled for ${node.service}. Start its system with ENSEMBLE_FAULTS=on.`
    : `Fault injection is disabled for ${node.service}. To enable it under Docker Compose, run: ` +
        `ENSEMBLE_FAULTS=on ${composeUp(node.system)}`;
}

/** Returns the command that starts a system in containers, from the repository's root. */
export function composeUp(system) {
  const file = system === "overlay" ? "" : ` -f services/${system}/compose.yaml`;
  return `docker compose${file} up --build --detach`;
}
