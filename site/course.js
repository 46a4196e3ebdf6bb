// Extends the mdBook pages: it embeds lessons, draws diagrams, and marks the chapters that the
// reader has finished. It assumes that all pages are in one directory.

/** Makes each run button open the simulator below itself, instead of leaving the page. */
function embedLessons() {
  for (const link of document.querySelectorAll("a.open-lesson")) {
    const frame = Object.assign(document.createElement("iframe"), {
      className: "simulator",
      title: link.textContent,
      src: link.getAttribute("href"),
      allow: "fullscreen; clipboard-write",
    });
    link.addEventListener("click", (/** @type {MouseEvent} */ event) => {
      if (event.ctrlKey || event.metaKey || event.shiftKey) return;
      event.preventDefault();
      if (!frame.isConnected) link.closest("main > *").after(frame);
      frame.scrollIntoView({ block: "center" });
      frame.focus();
    });
  }
}

/** Mermaid is larger than everything else combined, so it only loads once a diagram is visible. */
function drawDiagrams() {
  const nodes = document.querySelectorAll("pre.mermaid");
  const draw = () => {
    const { mermaid } = /** @type {any} */ (window);
    const isDark = getComputedStyle(document.documentElement).colorScheme === "dark";
    mermaid.initialize({ startOnLoad: false, theme: isDark ? "dark" : "neutral" });
    mermaid.run({ nodes });
  };
  const observer = new IntersectionObserver((entries) => {
    if (!entries.some((entry) => entry.isIntersecting)) return;
    observer.disconnect();
    const script = Object.assign(document.createElement("script"), { src: "mermaid.min.js" });
    script.addEventListener("load", draw);
    document.head.append(script);
  });
  for (const node of nodes) observer.observe(node);
}

/** A chapter is finished when the reader has come to its end. */
async function trackProgress() {
  const { finish, finished } = await import(new URL("simulator/progress.js", location.href).href);
  const mark = () => {
    for (const link of document.querySelectorAll(".sidebar a, main table a")) {
      const name = link
        .getAttribute("href")
        .split("/")
        .at(-1)
        .replace(/\.html$/, "");
      link.classList.toggle("finished", finished().has(name));
    }
  };
  mark();
  const end = document.querySelector("[data-end-of]");
  const onChange = ([entry]) =>
    entry.isIntersecting && finish(end.getAttribute("data-end-of")) && mark();
  if (end) new IntersectionObserver(onChange).observe(end);
}

/** The simulator is light or dark like the theme of the book. */
function shareTheme() {
  const root = document.documentElement;
  const share = () => {
    for (const { contentDocument } of document.querySelectorAll("iframe")) {
      const { colorScheme } = getComputedStyle(root);
      contentDocument?.documentElement?.style.setProperty("color-scheme", colorScheme);
    }
  };
  document.addEventListener("load", share, true);
  new MutationObserver(share).observe(root, { attributeFilter: ["class"] });
  share();
}

/** Names mdBook's bar for screen readers, and lets the keyboard reach whatever scrolls. */
function makeAccessible() {
  document.getElementById("mdbook-menu-bar").setAttribute("role", "banner");
  // The switch of the sidebar is a label, which takes no focus.
  const label = document.getElementById("mdbook-sidebar-toggle");
  const { className, title } = label;
  const button = Object.assign(document.createElement("button"), { className, title });
  button.append(...label.children);
  button.addEventListener("click", () => label.click());
  label.style.display = "none";
  label.after(button);
  for (const block of document.querySelectorAll("main .table-wrapper, main .mermaid")) {
    block.setAttribute("tabindex", "0");
  }
}

embedLessons();
drawDiagrams();
shareTheme();
makeAccessible();
trackProgress();
// A lesson that the reader opens from this page then leads back to it.
import(new URL("simulator/origin.js", location.href).href);
