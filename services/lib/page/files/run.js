// Runs a system's commands through the console, exactly as they run in a terminal, and loads the
// command definitions.

import { NoResponseError, atMostOnce, fetchJson, stream } from "./http.js";
import { list, record, text } from "./values.js";

/** The failure of a command whose output already says what went wrong. */
export class ReportedFailure extends Error {}

/** Every system with its title, its script and the forms of its commands, by name. */
export async function fetchDefinitions() {
  const found = list(await fetchJson("/systems")).map(record);
  return new Map(found.map((each) => [text(each.system), each]));
}

/**
 * Runs `words` of a system and calls `onOutput` for each line of output: {response, text},
 * {progress}, {failure} and finally {done}. Aborting `signal` cancels the command. `isQuiet` is for
 * a query, which changes nothing: it leaves no trace and no entry in the list of actions.
 */
export async function run(system, words, options = {}) {
  const { files = {}, onOutput = () => {}, signal, isQuiet = false } = options;
  const body = { system, words, files, is_quiet: isQuiet };
  const send = async (headers) => {
    let failure = null;
    let isDone = false;
    await stream("/run", body, { headers, signal }, (line) => {
      const output = record(line);
      if (typeof output.failure === "string") failure = output.failure;
      if (output.done) isDone = true;
      onOutput(output);
    });
    if (failure === "") throw new ReportedFailure("The command failed.");
    if (failure !== null) throw new Error(failure);
    if (!isDone) throw new NoResponseError("The connection to the console was lost.");
  };
  await (isQuiet ? send({}) : atMostOnce(send));
}

/** Quotes words as a command line for a shell. */
export const joined = (words) =>
  words
    .map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`))
    .join(" ");

/** Splits a command line as a shell does, but keeps an unmatched quote, as in "don't". */
export const split = (line) =>
  [...line.matchAll(/(?:'[^']*'|"[^"]*"|\\.|\S)+/g)].map(([word]) =>
    word.replaceAll(/'([^']*)'|"([^"]*)"|\\(.)/g, (_all, one, two, three) => one ?? two ?? three),
  );
