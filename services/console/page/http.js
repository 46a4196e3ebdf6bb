// Sends HTTP requests to the console. Every error is an Error with a message for the user.

import { record, text } from "./values.js";

let locked = () => {};

/** Sets the function that is called when the console requires the token. */
export const onLocked = (handler) => {
  locked = handler;
};

async function parse(response) {
  let body = {};
  try {
    body = await response.json();
  } catch {
    // If the body is not JSON, the message names only the status.
  }
  if (response.ok) return body;
  if (response.status === 401) locked();
  throw new Error(
    text(record(body).error, `The console responded with status ${response.status}.`),
  );
}

async function request(path, options) {
  try {
    return await fetch(path, { credentials: "same-origin", cache: "no-store", ...options });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new Error("The console does not respond. `ensemble ps` shows whether it still runs.");
  }
}

const post = (body) => ({
  method: "POST",
  headers: { "content-type": "application/json" },
  body: JSON.stringify(body),
});

/** GETs JSON. */
export const fetchJson = async (path, signal) => parse(await request(path, { signal }));

/** POSTs JSON and returns the JSON of the response. */
export const postJson = async (path, body) => parse(await request(path, post(body)));

/** POSTs JSON and reads the response as one JSON object per line. */
export async function stream(path, body, signal, onLine) {
  const response = await request(path, { ...post(body), signal });
  if (!response.ok) return parse(response);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return null;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) onLine(JSON.parse(line));
  }
}
