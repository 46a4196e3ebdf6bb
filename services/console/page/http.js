// Sends HTTP requests to the console. Every error is an Error with a message for the user.

import { record, text } from "./values.js";

let locked = () => {};

/** Sets the function that is called when the console requires the token. */
export const onLocked = (handler) => {
  locked = handler;
};

/** Waits for the headers or the body of a response. */
async function receive(part) {
  try {
    return await part;
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new Error("The console does not respond. `ensemble ps` shows whether it still runs.");
  }
}

async function parse(response) {
  if (response.ok) return receive(response.json());
  // If the body is not JSON, the message names only the status.
  const body = await response.json().catch(() => null);
  if (response.status === 401) locked();
  throw new Error(
    text(record(body).error, `The console responded with status ${response.status}.`),
  );
}

const request = (path, options) =>
  receive(fetch(path, { credentials: "same-origin", cache: "no-store", ...options }));

const post = (body) => ({
  method: "POST",
  headers: { "content-type": "application/json" },
  body: JSON.stringify(body),
});

/** GETs JSON. */
export const fetchJson = async (path, signal) => parse(await request(path, { signal }));

/** POSTs JSON and returns the JSON of the response. */
export const postJson = async (path, body) => parse(await request(path, post(body)));

/**
 * POSTs JSON and reads the response as one JSON object per line. A lost connection ends the lines
 * without an error, as a shutdown of the console does, so the caller must check the last line.
 */
export async function stream(path, body, signal, onLine) {
  const response = await request(path, { ...post(body), signal });
  if (!response.ok) return parse(response);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read().catch(() => ({ done: true, value: "" }));
    signal?.throwIfAborted();
    if (done) return null;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) onLine(JSON.parse(line));
  }
}
