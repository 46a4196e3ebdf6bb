// Sends HTTP requests to the console. Every error is an Error with a message for the user.

import { record, text } from "./values.js";

const SESSION_HEADER = "ensemble-session";
/** JupyterHub's proxy holds a response back until it is complete, unless the request has this. */
const STREAMING = { accept: "text/event-stream" };

/** The URL of one of the server's paths. A proxy may have put its own path in front. */
const urlOf = (path) => new URL(`..${path}`, import.meta.url);
/** Consoles behind the same proxy share local storage, so each needs its own key. */
const sessionKey = () => `ensemble-session ${urlOf("/").pathname}`;

let locked = () => {};
/** The session id, if the browser does not let the page store it. */
let unstoredSession = "";

/** Logs in. Unlike a cookie, local storage is not shared with the host's other ports. */
export async function logIn(token) {
  const { session } = await postJson("/login", { token });
  try {
    localStorage.setItem(sessionKey(), session);
  } catch {
    unstoredSession = session;
  }
}

function sessionId() {
  try {
    return unstoredSession || localStorage.getItem(sessionKey());
  } catch {
    return null;
  }
}

/** Sets the function that is called when the console requires the token. */
export const onLocked = (handler) => {
  locked = handler;
};

/** No response arrived from the console, so the request may or may not have taken effect. */
export class NoResponseError extends Error {}

/** Waits for the headers or the body of a response. */
async function receive(part) {
  try {
    return await part;
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new NoResponseError(
      "The console is not responding. Run `ensemble ps` to check that it is still running.",
    );
  }
}

async function parse(response) {
  if (response.ok) return receive(response.json());
  const { error } = record(await response.json().catch(() => null));
  if (response.status === 401) locked();
  if (text(error)) throw new Error(error);
  const message = `The request failed with status ${response.status}.`;
  // The console always includes an explanation, so this response must have come from a proxy.
  throw response.status >= 500 ? new NoResponseError(message) : new Error(message);
}

function request(path, options = {}) {
  const headers = new Headers(options.headers);
  const session = sessionId();
  if (session) headers.set(SESSION_HEADER, session);
  return receive(fetch(urlOf(path), { cache: "no-store", ...options, headers }));
}

const post = (body, headers) => ({
  method: "POST",
  headers: { "content-type": "application/json", ...headers },
  body: JSON.stringify(body),
});

/** GETs JSON. */
export const fetchJson = async (path, signal) => parse(await request(path, { signal }));

/** GETs a file. A plain link would not send the session. */
export async function fetchBlob(path) {
  const response = await request(path);
  return response.ok ? receive(response.blob()) : parse(response);
}

/** POSTs JSON and returns the JSON of the response. */
export const postJson = async (path, body, headers) =>
  parse(await request(path, post(body, headers)));

/**
 * Calls `send` with the headers that make the console run a request at most once, even if the
 * browser repeats it. If the outcome is unknown, the error warns the user.
 */
export async function atMostOnce(send) {
  const key = crypto.getRandomValues(new Uint32Array(4)).join("-");
  try {
    return await send({ "idempotency-key": key });
  } catch (error) {
    if (!(error instanceof NoResponseError)) throw error;
    const warning = "The request may have taken effect, so check before you retry it.";
    throw new Error(`${error.message} ${warning}`, { cause: error });
  }
}

/**
 * POSTs JSON and reads the response as one JSON object per line. A lost connection ends the lines
 * without an error, as a shutdown of the console does, so the caller must check the last line.
 */
export async function stream(path, body, { headers, signal }, onLine) {
  const response = await request(path, { ...post(body, { ...STREAMING, ...headers }), signal });
  return readLines(response, signal, (line) => onLine(JSON.parse(line)));
}

/**
 * Reads server-sent events, each with one line of JSON, until the connection ends. The browser's
 * `EventSource` cannot send the session header.
 */
export async function events(path, signal, onEvent) {
  let kind = "";
  const response = await request(path, { headers: STREAMING, signal });
  await readLines(response, signal, (line) => {
    if (line.startsWith("event: ")) kind = line.slice("event: ".length);
    if (line.startsWith("data: ")) onEvent(kind, JSON.parse(line.slice("data: ".length)));
  });
}

async function readLines(response, signal, onLine) {
  if (!response.ok) return parse(response);
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read().catch(() => ({ done: true, value: "" }));
    signal?.throwIfAborted();
    if (done) return null;
    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines) onLine(line);
  }
}
