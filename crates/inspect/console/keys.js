// The page of a prefix: its keys and folders, one page at a time, and their live changes.
// @ts-nocheck

import { call, isDenied, watch } from "./api.js";
import { ask, fileButton } from "./dialog.js";
import { address, button, card, crumbs, data, download, fill, h, link, note, paged, reload, row, submit, table, tableRow } from "./dom.js";
import { poll } from "./poll.js";
import { count, csv, escaped, number, rangeOf, unescaped } from "./text.js";
import { exportPrefix, importFile } from "./transfer.js";
import { sizeOf } from "./tree.js";
import { ownPermissions } from "./users.js";

const PROBE_EVERY_MS = 5000;
const EVENTS_SHOWN = 50;
const PREVIEW_BYTES = 80;

function addressBar(prefix, session) {
  const input = h("input", { "aria-label": "Prefix", placeholder: "A prefix or a key", value: escaped(prefix), autocapitalize: "none", spellcheck: false });
  const open = (page) => () => (location.hash = address(page, unescaped(input.value)));
  const exact = button(session.console_writes ? "Open or create key" : "Open key", open("key"));
  return h("form", { class: "row", submit: open("keys") }, input, submit("List"), exact);
}

/** Deletes the keys with a prefix, unless one was written since they were counted for the question. */
async function deleteAll(prefix) {
  const found = await call("Browse", { prefix: btoa(prefix) });
  const keys = count(found.count, "key");
  const question = note(`Delete ${keys} with the prefix `, data(prefix), "?");
  if (!(await ask({ title: "Delete all keys", action: `Delete ${keys}`, isDangerous: true }, question))) return;
  const unchanged = { ...rangeOf(prefix), target: "MOD", result: "LESS", mod_revision: String(BigInt(found.revision) + 1n) };
  const { succeeded } = await call("Txn", { compare: [unchanged], success: [{ request_delete_range: rangeOf(prefix) }] });
  if (!succeeded) throw new Error("Nothing was deleted: keys with this prefix have changed in the meantime.");
  reload();
}

async function list(prefix, session, signal) {
  const view = table(["Name", "Keys", "Size", "Revision"], []);
  const shown = [["key", "keys", "revision"]];
  let page = {};
  const entryRow = (entry) => {
    const key = atob(entry.key);
    shown.push([escaped(key), entry.count ?? 1, entry.mod_revision ?? ""]);
    const label = data(key.slice(prefix.lastIndexOf("/") + 1) || key);
    return tableRow([link(entry.count ? "keys" : "key", key, label), entry.count && number(entry.count), sizeOf(entry), entry.mod_revision]);
  };
  const more = await paged(view.querySelector("tbody"), async () => {
    page = await call("Browse", { prefix: btoa(prefix), from: page.next }, signal);
    return [(page.entries ?? []).map(entryRow), page.next];
  });
  const remove = session.console_writes && prefix !== "" && button("Delete all…", () => deleteAll(prefix), "danger");
  const actions = row(more, button("Download these rows", () => download("keys.csv", csv(shown))), remove);
  return card(count(page.count, "key"), page.count && [view, actions]);
}

function eventRow({ type = "PUT", kv }) {
  const value = atob(kv.value ?? "");
  return tableRow([kv.mod_revision, type, link("key", atob(kv.key)), [data(value.slice(0, PREVIEW_BYTES)), value.length > PREVIEW_BYTES && "…"]]);
}

/** A card that shows the changes of a range. It starts on request, because a busy range costs bandwidth. */
export function liveChanges(range, signal) {
  const view = table(["Revision", "Change", "Key", "Value"], []);
  const [body, status] = [view.querySelector("tbody"), h("span", { role: "status", class: "muted" })];
  view.hidden = true;
  let running;
  const toggle = button("Watch", async () => {
    if (running) return running.abort();
    running = new AbortController();
    const stopped = AbortSignal.any([signal, running.signal]);
    fill(toggle, "Stop");
    try {
      for await (const events of watch(range, stopped)) {
        if (events.length) view.hidden = false;
        // On a member that hangs, the stream would only look quiet.
        else poll(["Session"], PROBE_EVERY_MS, stopped, status, () => fill(status, "Watching"));
        body.prepend(...events.slice(-EVENTS_SHOWN).reverse().map(eventRow));
        while (body.children.length > EVENTS_SHOWN) body.lastChild.remove();
      }
    } finally {
      running.abort();
      running = undefined;
      fill(toggle, "Watch");
      fill(status, "Stopped");
    }
  });
  return card("Live changes", row(toggle, status), view);
}

export async function keys(prefix, session, signal) {
  const transfer = row(button("Export", () => exportPrefix(prefix)), session.console_writes && fileButton("Import…", importFile));
  const top = [crumbs("keys", prefix), h("div", { class: "title" }, h("h1", {}, prefix ? data(prefix) : "Keys"), transfer), addressBar(prefix, session)];
  try {
    return [top, await list(prefix, session, signal), liveChanges(rangeOf(prefix), signal)];
  } catch (error) {
    if (!isDenied(error)) throw error;
    return [top, card("Your permissions", note("You may not read all keys with this prefix."), await ownPermissions(session))];
  }
}
