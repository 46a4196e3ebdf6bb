// Replaces `services/lib/simulator-ui/page/source.js` on the static site, where runs come from the
// model compiled to WebAssembly. The model runs in a worker, so a slow script cannot freeze the
// page.

/** The longest time for one query. */
const TIMEOUT_MS = 30_000;
const GZIP_FIRST_BYTE = 0x1f;

/** The files are gzipped because not every server compresses, but some servers decompress them. */
async function download(name) {
  const response = await fetch(new URL(`../models/${name}.gz`, import.meta.url));
  if (!response.ok)
    throw new Error(`Could not load ${name} (status ${response.status}). Reload the page.`);
  // Chromium sometimes fails to read a large, slow response with `blob()`.
  const bytes = new Uint8Array(await response.arrayBuffer());
  const file = new Response(bytes);
  if (bytes[0] !== GZIP_FIRST_BYTE) return file;
  return new Response(file.body.pipeThrough(new DecompressionStream("gzip")));
}

const compile = async (system) =>
  WebAssembly.compile(await (await download(`${system}.wasm`)).arrayBuffer());

/** A page has one system. */
let module = null;
let worker = null;
/** The end of the last query. The worker gets one at a time, so that each has its own timeout. */
let queue = Promise.resolve();

export const loadModel = (system) => (module ??= compile(system));

async function askWorker(system, query) {
  const compiled = await loadModel(system);
  worker ??= new Worker(new URL("worker.js", import.meta.url));
  const { promise, resolve, reject } = Promise.withResolvers();
  const giveUp = (reason) => {
    worker.terminate();
    worker = null;
    reject(new Error(reason));
  };
  const late = `The run was stopped because it took more than ${TIMEOUT_MS / 1000} s to compute.`;
  const timer = setTimeout(giveUp, TIMEOUT_MS, late);
  worker.addEventListener(
    "error",
    () => worker && giveUp("The simulator could not start. Reload the page."),
  );
  const { port1, port2 } = new MessageChannel();
  port1.addEventListener("message", ({ data }) =>
    "error" in data ? reject(new Error(data.error)) : resolve(data.response),
  );
  port1.start();
  worker.postMessage({ module: compiled, query: { ...query, system } }, [port2]);
  return promise.finally(() => {
    clearTimeout(timer);
    port1.close();
  });
}

/** The search for a failure needs to catch panics, so `scripts/site` has stored its results. */
async function findBug(system, name) {
  const scripts = await (await download(`${system}-bugs.json`)).json();
  if (Object.hasOwn(scripts, name)) return scripts[name];
  throw new Error(`There is no bug named “${name}”. Choose one from the list.`);
}

export const listSimulations = async () => (await download("simulations.json")).json();

export function ask(system, query) {
  if ("bug" in query) return findBug(system, query.bug);
  const response = queue.then(() => askWorker(system, query));
  queue = response.catch(() => {});
  return response;
}

/** `scripts/site` has stored the previews, so that the list of lessons loads no model. */
export const previewOf = async ({ system }) => (await download(`${system}-preview.json`)).json();

export const pageOf = (system) => `${system}.html`;

export const chapterOf = (system) => `../${system}.html`;

export const BOOK = "../index.html";
