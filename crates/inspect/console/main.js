// Signs the user in, and shows the page that the address names: `#PAGE/ARGUMENT`.
//
// A page is an async function that returns its elements. It gets its argument, the session, and a
// signal that aborts when the user leaves it.
// @ts-nocheck

import { currentSession, hasToken, needsSignIn, onExpiry, signOut } from "./api.js";
import { ask } from "./dialog.js";
import { address, button, data, fill, h, name, note, reload, report } from "./dom.js";
import { drafts } from "./editor.js";
import { key } from "./key.js";
import { keys } from "./keys.js";
import { lease, leases } from "./leases.js";
import { limits } from "./limits.js";
import { overview } from "./overview.js";
import { signInAgain, signInPage } from "./sign-in.js";
import { unescaped } from "./text.js";
import { top } from "./top.js";
import { Tree } from "./tree.js";
import { usage } from "./usage.js";
import { users } from "./users.js";

const PAGES = new Map(Object.entries({ overview, keys, key, usage, top, limits, leases, lease, users }));
const main = document.querySelector("main");
let current, tree, user;

function header(session, page) {
  const titles = !session ? [] : session.is_admin ? ["Overview", "Keys", "Usage", "Top", "Limits", "Leases", "Users"] : ["Keys", "Users"];
  const links = titles.map((title) => {
    const own = title.toLowerCase();
    return h("a", { href: address(own), "aria-current": own.startsWith(page) ? "page" : undefined }, title);
  });
  fill(document.querySelector("header nav"), links);
  const leave = async () => {
    const unsaved = [...drafts.keys()].map((key) => note(data(key)));
    if (unsaved.length && !(await ask({ title: "Discard your unsaved changes?", action: "Discard", isDangerous: true }, unsaved))) return;
    drafts.clear();
    signOut();
    reload();
  };
  const mode = session && !session.console_writes && h("span", { class: "badge" }, "read-only");
  fill(document.getElementById("session"), mode, session?.user && name(session.user), hasToken() && button("Sign out", leave));
}

/** Shows the tree beside the pages of keys, and hides it elsewhere. */
function sidebar(session, page, argument) {
  if (!session || tree?.session.user !== session.user) {
    tree?.element.remove();
    tree = undefined;
  }
  if (page !== "key" && page !== "keys") return tree?.element.remove();
  tree ??= new Tree(session);
  if (!tree.element.isConnected) {
    tree.invalidate();
    main.before(tree.element);
  }
  tree.reveal(argument, page === "keys").catch(report);
}

async function content(signal) {
  try {
    const session = await currentSession(signal);
    // A draft may contain what only its author may read.
    if (user !== session.user) drafts.clear();
    user = session.user;
    const [, wanted, argument = ""] = location.hash.match(/^#(\w+)\/?(.*)$/) ?? [];
    const page = PAGES.has(wanted) ? wanted : session.is_admin ? "overview" : "keys";
    header(session, page);
    const bytes = unescaped(decodeURIComponent(argument));
    sidebar(session, page, bytes);
    return await PAGES.get(page)(bytes, session, signal);
  } catch (error) {
    if (!needsSignIn(error)) {
      report(error);
      return [h("h1", {}, "Not available"), button("Try again", reload)];
    }
    signOut();
    header();
    sidebar();
    return signInPage();
  }
}

async function show(event) {
  // Only `reload` sends an event that isn't the browser's own.
  if (!event?.isTrusted) tree?.invalidate();
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  current?.abort();
  const { signal } = (current = new AbortController());
  report();
  fill(main, h("p", { role: "status" }, "Loading…"));
  const elements = await content(signal);
  if (signal.aborted) return;
  fill(main, elements).focus({ preventScroll: true });
  document.title = `${main.querySelector("h1").textContent} · Sternpost`;
}

onExpiry(() => signInAgain(user));
addEventListener("hashchange", show);
show();
