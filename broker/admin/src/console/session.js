// The login: its form, and the user's name at the top. The session is in a cookie that no script can read.

import { change } from "./api.js";
import { el, field } from "./dom.js";
import { form } from "./forms.js";

/** Returns the page with the form. A login loads the console again, so nothing of another user stays. */
export function login() {
  const user = el("input", { required: true, autocomplete: "username", spellcheck: false, id: "login-user" });
  const password = el("input", { required: true, type: "password", autocomplete: "current-password", id: "login-password" });
  const send = async () => {
    const bytes = new TextEncoder().encode(`${user.value.trim()}:${password.value}`);
    await change("POST", ["session"], {}, { Authorization: `Basic ${btoa(String.fromCodePoint(...bytes))}` });
    if (location.hash === "#/login") history.replaceState(null, "", "#/");
    location.reload();
  };
  const hint = ["First time here? Log in as admin. To get the password, run ", el("code", {}, "ouzel profile export --for cli"), " on one of the nodes."];
  const node = el("div", { class: "login" }, form(send, field("User", user), field("Password", password),
    el("button", { class: "main" }, "Log in"), el("p", { class: "quiet" }, hint)));
  return { title: "Log in", node };
}

/** Returns the user's name with a button to log out, or a link to the form if a login is optional. */
export function account({ mode, user }) {
  if (!user) return mode === "permissive" && location.protocol === "https:" && el("a", { href: "#/login" }, "Log in");
  const onclick = () => change("DELETE", ["session"]).finally(() => location.reload());
  return [el("strong", {}, user), " ", el("button", { class: "small", id: "logout", "data-key": "logout", onclick }, "Log out")];
}
