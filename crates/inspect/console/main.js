// Signs the user in, and shows the page that the address names: `#PAGE/ARGUMENT`.
//
// A page is an async function that returns its elements. It gets its argument, the session, and a
// signal that aborts when the user leaves it.

import { lease, leases, users } from "./access.js";
import { call, hasToken, needsSignIn, signIn, signOut } from "./api.js";
import { address, button, fill, h, name, reload, report, submit } from "./dom.js";
import { key } from "./key.js";
import { keys } from "./keys.js";
import { overview } from "./overview.js";
import { unescaped } from "./text.js";
import { usage } from "./usage.js";

const PAGES = new Map(Object.entries({ overview, keys, key, usage, leases, lease, users }));
const main = document.querySelector("main");
let current;

function header(session, page) {
  const titles = !session ? [] : session.is_admin ? ["Overview", "Keys", "Usage", "Leases", "Users"] : ["Keys", "Users"];
  const links = titles.map((title) => {
    const own = title.toLowerCase();
    return h("a", { href: address(own), "aria-current": own.startsWith(page) ? "page" : undefined }, title);
  });
  fill(document.querySelector("header nav"), links);
  const leave = () => {
    signOut();
    reload();
  };
  const mode = session && !session.console_writes && h("span", {}, "read-only");
  fill(document.getElementById("session"), mode, session?.user && name(session.user), hasToken() && button("Sign out", leave));
}

function signInForm() {
  const user = h("input", { autocomplete: "username", autocapitalize: "none", required: "" });
  const password = h("input", { type: "password", autocomplete: "current-password" });
  const send = () => signIn(user.value, password.value).then(reload);
  const form = h("form", { submit: send }, h("label", {}, "User", user), h("label", {}, "Password", password), submit("Sign in"));
  return [h("h1", {}, "Sign in"), h("section", { class: "narrow" }, form)];
}

async function content(signal) {
  try {
    const session = await call("Session", {}, signal);
    const [, wanted, argument = ""] = location.hash.match(/^#(\w+)\/?(.*)$/) ?? [];
    const page = PAGES.has(wanted) ? wanted : session.is_admin ? "overview" : "keys";
    header(session, page);
    return await PAGES.get(page)(unescaped(decodeURIComponent(argument)), session, signal);
  } catch (error) {
    if (!needsSignIn(error)) {
      report(error);
      return [h("h1", {}, "Not available"), button("Try again", reload)];
    }
    signOut();
    header();
    return signInForm();
  }
}

async function show() {
  current?.abort();
  const { signal } = (current = new AbortController());
  report();
  fill(main, h("p", { role: "status" }, "Loading…"));
  const elements = await content(signal);
  if (signal.aborted) return;
  fill(main, elements).focus({ preventScroll: true });
  document.title = `${main.querySelector("h1").textContent} · Sternpost`;
}

addEventListener("hashchange", show);
show();
