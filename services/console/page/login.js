// Prompts for the token when the console requires one.

import { fetchJson, logIn } from "/page/http.js";
import { byId, setText } from "/page/dom.js";

/** The login dialog; `done` is called after a successful login. */
export function login(done) {
  const [dialog, token, errorText] = ["login", "token", "login-error"].map(byId);
  dialog.oncancel = (event) => event.preventDefault();
  dialog.onsubmit = (event) => {
    event.preventDefault();
    send(() => token.value);
  };

  async function send(read) {
    setText(errorText, "");
    try {
      await logIn(read());
      token.value = "";
      if (!dialog.open) return;
      dialog.close();
      done();
    } catch (error) {
      setText(errorText, error.message);
      token.select();
    }
  }

  /** Logs in with the token in the page's URL, and removes it from the URL. */
  async function takeFromAddress() {
    const found = /^#token=(.+)$/.exec(location.hash);
    if (!found) return;
    history.replaceState(null, "", "#/");
    await send(() => decodeURIComponent(found[1]));
  }

  return {
    takeFromAddress,
    async open() {
      if (dialog.open) return;
      dialog.showModal();
      const session = await fetchJson("/session").catch(() => null);
      const isForeign = session?.of_another_user === true;
      byId("login-other-user").hidden = !isForeign;
      setText(byId("login-title"), isForeign ? "Not your cluster" : "Log in");
      for (const part of [byId("login-hint"), token.parentElement, byId("login-submit")])
        part.hidden = isForeign;
    },
  };
}
