// The page of a prefix: its keys and folders, one page at a time, and their live changes.
// @ts-nocheck

import { call, isDenied, messageOf, watch } from "./api.js";
import { recentChanges, undoButton } from "./changes.js";
import { ask, fileButton } from "./dialog.js";
import { address, button, card, crumbs, data, download, fill, h, link, note, paged, reload, row, submit, table, tableRow } from "./dom.js";
import { poll } from "./poll.js";
import { count, csv, escaped, number, rangeOf, unescaped, visible } from "./text.js";
import { exportPrefix, importFile } from "./transfer.js";
import { sizeOf } from "./tree.js";
import { ownPermissions } from "./users.js";

const PROBE_EVERY_MS = 5000;
const RESUME_AFTER_MS = 1000;
const EVENTS_SHOWN = 50;
const PREVIEW_BYTES = 80;

/** The result of "Delete all", for the page that follows. */
let deleted;

function addressBar(input, session) {
  const open = (page) => () => (location.hash = address(page, unescaped(input.value)));
  const exact = button(session.console_writes ? "Open or create key" : "Open key", open("key"));
  return h("form", { class: "row", submit: open("keys") }, input, submit("List"), exact);
}

/** Deletes the keys with a prefix, unless one was written since they were counted for the question. */
async function deleteAll(prefix) {
  if (prefix === "") throw new Error("Type the prefix of the keys to delete.");
  const found = await call("Browse", { prefix: btoa(prefix) });
  const keys = count(found.count, "key");
  const question = note(`Delete ${keys} with the prefix `, data(prefix), "?");
  if (!(await ask({ title: "Delete all keys", action: `Delete ${keys}`, isDangerous: true }, question))) return;
  const unchanged = { ...rangeOf(prefix), target: "MOD", result: "LESS", mod_revision: String(BigInt(found.revision) + 1n) };
  const { succeeded, header, responses } = await call("Txn", { compare: [unchanged], success: [{ request_delete_range: rangeOf(prefix) }] });
  if (!succeeded) throw new Error("Nothing was deleted: keys with this prefix have changed in the meantime.");
  const total = responses[0].response_delete_range.deleted;
  deleted = total && h("div", { class: "banner row", role: "status" }, `Deleted ${count(total, "key")} at revision ${header.revision}.`, undoButton(prefix, header.revision));
  history.pushState(null, "", address("keys", prefix));
  reload();
}

async function list(prefix, typed, session, signal) {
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
  const remove = session.console_writes && prefix !== "" && button("Delete all…", () => deleteAll(typed()), "danger");
  const actions = row(more, button("Download these rows", () => download("keys.csv", csv(shown))), remove);
  return card(count(page.count, "key"), page.count && [view, actions]);
}

function eventRow({ type = "PUT", kv }) {
  const value = atob(kv.value ?? "");
  return tableRow([kv.mod_revision, type, link("key", atob(kv.key)), [data(value.slice(0, PREVIEW_BYTES)), value.length > PREVIEW_BYTES && "…"]]);
}

/**
 * A card that shows the changes of a range. It starts on request, because a busy range costs
 * bandwidth. After a failure or a stop, it resumes where it was.
 */
export function liveChanges(range, signal) {
  const view = table(["Revision", "Change", "Key", "Value"], []);
  const [body, status] = [view.querySelector("tbody"), h("span", { role: "status", class: "muted" })];
  view.hidden = true;
  let running, start_revision;
  const follow = async (stopped) => {
    for await (const { header, created, events = [], compact_revision } of watch({ ...range, start_revision }, stopped)) {
      // On a member that hangs, the stream would only look quiet.
      if (created) poll(["Session"], PROBE_EVERY_MS, stopped, status, () => fill(status, "Watching"));
      if (compact_revision) body.prepend(tableRow([`before ${compact_revision}`, "Gap: the changes are compacted", "", ""]));
      body.prepend(...events.slice(-EVENTS_SHOWN).reverse().map(eventRow));
      while (body.children.length > EVENTS_SHOWN) body.lastChild.remove();
      view.hidden = !body.hasChildNodes();
      const reached = events.at(-1)?.kv.mod_revision ?? (!start_revision && header.revision);
      start_revision = compact_revision ?? (reached ? String(BigInt(reached) + 1n) : start_revision);
    }
  };
  const toggle = button("Watch", async () => {
    if (running) return running.abort();
    running = new AbortController();
    const stopped = AbortSignal.any([signal, running.signal]);
    fill(toggle, "Stop");
    while (!stopped.aborted) {
      const attempt = new AbortController();
      await follow(AbortSignal.any([stopped, attempt.signal])).catch((error) => stopped.aborted || fill(status, `Out of date: ${visible(messageOf(error))}`));
      attempt.abort();
      if (!stopped.aborted) await new Promise((resolve) => setTimeout(resolve, RESUME_AFTER_MS));
    }
    running = undefined;
    fill(toggle, "Watch");
    fill(status, "Stopped");
  });
  return card("Live changes", row(toggle, status), view);
}

export async function keys(prefix, session, signal) {
  const input = h("input", { "aria-label": "Prefix", placeholder: "A prefix or a key", value: escaped(prefix), autocapitalize: "none", spellcheck: false });
  const typed = () => unescaped(input.value);
  const transfer = row(button("Export", () => exportPrefix(typed())), session.console_writes && fileButton("Import…", importFile));
  const top = [crumbs("keys", prefix), h("div", { class: "title" }, h("h1", {}, prefix ? data(prefix) : "Keys"), transfer), addressBar(input, session), deleted];
  deleted = undefined;
  try {
    return [top, await list(prefix, typed, session, signal), recentChanges(prefix, session, signal), liveChanges(rangeOf(prefix), signal)];
  } catch (error) {
    if (!isDenied(error)) throw error;
    return [top, card("Your permissions", note("You may not read all keys with this prefix."), await ownPermissions(session))];
  }
}
