// Prompts for the token when the console requires one.

import { logIn } from "/page/http.js";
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
    open() {
      if (!dialog.open) dialog.showModal();
    },
  };
}
