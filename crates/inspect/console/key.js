// The page of one key: its value, and its revisions with their differences.

import { call } from "./api.js";
import { readableDifference } from "./difference.js";
import { button, card, crumbs, data, download, fill, h, link, note, paged, row } from "./dom.js";
import { liveChanges } from "./keys.js";
import { id, size, toArray, valueOf } from "./text.js";
import { valuePanel } from "./value.js";
import { restore } from "./writes.js";

/**
 * A revision, which shows its difference to the one before when it is opened.
 * @param {KeyValue} change @param {KeyValue | undefined} before @param {Content} action
 */
function revision(change, before, action) {
  const body = h("div");
  const toggle = async () => {
    if (body.hasChildNodes()) return;
    const earlier = before ?? (await call("History", { key: change.key, before: change.mod_revision })).changes?.[0];
    const save = button("Download this revision", () => download(`value-${change.mod_revision}.bin`, toArray(valueOf(change))));
    const compacted = !earlier && change.version !== "1" && note("Earlier revisions are compacted.");
    fill(body, compacted, await readableDifference(valueOf(earlier), valueOf(change)), change.version && row(action, save));
  };
  const what = change.version ? `version ${change.version}, ${size(valueOf(change).length)}` : "deleted";
  return h("details", { toggle }, h("summary", {}, `Revision ${change.mod_revision}: ${what}`), body);
}

/** @param {KeyValue} current */
function facts(current) {
  const lease = current.lease && [" · lease ", link("lease", current.lease, id(current.lease))];
  return [`${size(valueOf(current).length)} · modified at revision ${current.mod_revision} · created at ${current.create_revision}`, lease];
}

/** @type {Page} */
export async function key(name, session, signal) {
  if (name === "") throw new Error("A key can't be empty.");
  const history = h("div");
  /** @type {KeyValue[]} */
  const loaded = [];
  /** @param {KeyValue} change */
  const action = (change) => session.console_writes && change !== loaded[0] && button("Restore this revision…", () => restore(change));
  const more = await paged(history, async () => {
    const { changes = [], more } = await call("History", { key: btoa(name), before: loaded.at(-1)?.mod_revision }, signal);
    loaded.push(...changes);
    return [changes.map((change, at) => revision(change, changes[at + 1], action(change))), more];
  });
  const current = loaded[0]?.version ? loaded[0] : undefined;
  return [
    crumbs("keys", name),
    h("div", { class: "title" }, h("h1", {}, data(name)), note(current ? facts(current) : "The key doesn't exist.")),
    await valuePanel(name, current, session),
    loaded.length > 0 && card("History", history, more),
    liveChanges({ key: btoa(name) }, signal),
  ];
}
