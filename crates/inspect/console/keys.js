// The tree of keys, one level and one page at a time, and their live changes.

import { ownPermissions } from "./access.js";
import { call, watch } from "./api.js";
import { address, button, card, confirmed, crumbs, data, download, fill, h, link, note, paged, reload, row, submit, table, tableRow } from "./dom.js";
import { count, csv, escaped, number, rangeOf, unescaped } from "./text.js";

const EVENTS_SHOWN = 50;
const PREVIEW_BYTES = 80;

function search(prefix, session) {
  const input = h("input", { type: "search", value: escaped(prefix), autocapitalize: "none", spellcheck: false });
  const open = (page) => () => (location.hash = address(page, unescaped(input.value)));
  const exact = button(session.console_writes ? "Open or create key" : "Open key", open("key"));
  return h("form", { class: "row", role: "search", submit: open("keys") }, h("label", {}, "Prefix", input), submit("Search"), exact);
}

/** Deletes the keys with a prefix, unless one was written since they were counted for the question. */
async function deleteAll(prefix) {
  const found = await call("Browse", { prefix: btoa(prefix) });
  const keys = count(found.count, "key");
  if (!(await confirmed([`Delete ${keys} with the prefix `, data(prefix), "?"], `Delete ${keys}`))) return;
  const unchanged = { ...rangeOf(prefix), target: "MOD", result: "LESS", mod_revision: String(BigInt(found.revision) + 1n) };
  const { succeeded } = await call("Txn", { compare: [unchanged], success: [{ request_delete_range: rangeOf(prefix) }] });
  if (!succeeded) throw new Error("Nothing was deleted: keys with this prefix have changed in the meantime.");
  reload();
}

async function list(prefix, session, signal) {
  const view = table(["Name", "Keys", "Revision"], []);
  const shown = [["key", "keys", "revision"]];
  let page = {};
  const entryRow = (entry) => {
    const key = atob(entry.key);
    shown.push([escaped(key), entry.count ?? 1, entry.mod_revision ?? ""]);
    const label = data(key.slice(prefix.lastIndexOf("/") + 1) || key);
    return tableRow([link(entry.count ? "keys" : "key", key, label), entry.count && number(entry.count), entry.mod_revision]);
  };
  const more = await paged(view.querySelector("tbody"), async () => {
    page = await call("Browse", { prefix: btoa(prefix), from: page.next }, signal);
    return [(page.entries ?? []).map(entryRow), page.next];
  });
  const remove = session.console_writes && prefix !== "" && button("Delete all…", () => deleteAll(prefix));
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
    fill(toggle, "Stop");
    try {
      for await (const events of watch(range, AbortSignal.any([signal, running.signal]))) {
        if (events.length) view.hidden = false;
        else fill(status, "Watching");
        body.prepend(...events.slice(-EVENTS_SHOWN).reverse().map(eventRow));
        while (body.children.length > EVENTS_SHOWN) body.lastChild.remove();
      }
    } finally {
      running = undefined;
      fill(toggle, "Watch");
      fill(status, "Stopped");
    }
  });
  return card("Live changes", row(toggle, status), view);
}

export async function keys(prefix, session, signal) {
  const top = [h("h1", {}, "Keys"), search(prefix, session), crumbs("keys", prefix)];
  try {
    return [top, await list(prefix, session, signal), liveChanges(rangeOf(prefix), signal)];
  } catch (error) {
    if (!error.message.includes("permission denied")) throw error;
    return [top, card("Your permissions", note("You may not read all keys with this prefix."), await ownPermissions(session))];
  }
}
