// Signing in: as a page at first, and as a dialog over the user's work when the token has expired.

import { signIn, signOut } from "./api.js";
import { ask, field, input } from "./dialog.js";
import { h, note, reload, submit } from "./dom.js";

function credentials(name = "") {
  const user = input({ autocomplete: "username", required: "", value: name });
  const password = input({ type: "password", autocomplete: "current-password", autofocus: name ? "" : undefined });
  return { user, fields: [field("User", user), field("Password", password)], send: () => signIn(user.value, password.value) };
}

/** @returns {Content} */
export function signInPage() {
  const { fields, send } = credentials();
  const form = h("form", { submit: () => send().then(reload) }, fields, submit("Sign in"));
  return h("section", { class: "narrow" }, h("h1", {}, "Sign in"), form);
}

/** Succeeds only for the same user, because the interrupted request is repeated. @param {string} [name] */
export async function signInAgain(name) {
  const { user, fields, send } = credentials(name);
  const content = [note("Your session has expired. Your work is kept."), fields];
  if (!(await ask({ title: "Sign in again", action: "Sign in" }, content, send))) signOut();
  else if (user.value === name) return;
  reload();
  throw new DOMException("The session has ended.", "AbortError");
}
