// Remembers the page from which the reader has opened the simulator, so that a link can lead back
// to it. The server's pages send no referrer, and the simulator fills the browser's history with
// the reader's actions. Importing this module is enough for a page to be remembered.

const KEY = "ensemble.origin";
const SIMULATOR = new URL("../simulate/", import.meta.url).href;

/** Whether a URL shows a run, as opposed to the list of lessons in the same directory. */
const isRun = (url) =>
  url.startsWith(SIMULATOR) && !/^(index(\.html)?)?([?#]|$)/.test(url.slice(SIMULATOR.length));

function store(origin) {
  try {
    sessionStorage.setItem(KEY, JSON.stringify(origin));
  } catch {
    // A browser may deny storage. The link then leads to the list of lessons.
  }
}

/** The `page` that the reader has come from in this tab, and the `link` that they have followed. */
export function recallOrigin() {
  try {
    return JSON.parse(sessionStorage.getItem(KEY)) ?? {};
  } catch {
    return {};
  }
}

/** If the reader has just returned to this page, shows the link that they left it by. */
export function returnToLink(container) {
  const { page, link } = recallOrigin();
  const target = [...container.querySelectorAll("a")].findLast(({ href }) => href === link);
  if (page !== location.href || !target) return;
  store({ page });
  target.closest("details")?.setAttribute("open", "");
  target.scrollIntoView({ block: "center" });
  target.focus();
}

document.addEventListener("click", ({ target }) => {
  const link = target instanceof Element && target.closest("a")?.href;
  if (link && isRun(link) && !isRun(location.href)) store({ page: location.href, link });
});
