// Fetches runs from the server. The static site replaces this module with `site/source.js`, which
// has the same exports.

import { fetchJson, postJson } from "/page/http.js";

/** The algorithms with their parameters, bugs, lessons and drawings. */
export const listSimulations = () => fetchJson("/simulations");

/** The response to a query: see `services/lib/simulator/src/query.rs`. */
export const ask = (system, query) => postJson(`/simulations/${system}`, query);

/** The events for the picture on a topic's card. */
export const previewOf = ({ system, preview }) => ask(system, preview);

/** The URL of a system's page, relative to any other system's page. */
export const pageOf = (system) => system;

/** The URL of a system's chapter. */
export const chapterOf = (system) => import.meta.resolve(`../chapter/${system}`);

/** The URL of the book's first page, or null if there is no book. Only the site has one. */
export const BOOK = null;
