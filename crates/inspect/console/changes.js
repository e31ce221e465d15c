// The recent revisions of a prefix, and their undo. The rules are those of `sternpost undo`.

import { call, isDenied, messageOf, unchanged, watch } from "./api.js";
import { ask, withProgress } from "./dialog.js";
import { block, button, card, data, fill, h, link, note, reload, row, table, toast } from "./dom.js";
import { count, escaped, number, rangeOf, visible } from "./text.js";
import { inBatches } from "./transfer.js";

/** How far back the list reaches, in revisions of the whole store. */
const REVISIONS_READ = 10_000n;
const REVISIONS_SHOWN = 50;
const KEYS_NAMED = 3;
const KEYS_LISTED = 200;
/** The browser holds all values, and reads the history of each deleted key. */
const UNDO_KEYS_MAX = 10_000;

/** @typedef {{ key: Base64, value: Base64, isDeleted: boolean, before?: KeyValue }} Item */

/** @param {Bytes} prefix @param {string} revision @param {AbortSignal} signal */
async function changesOf(prefix, revision, signal) {
  /** A transaction can both delete a range and put a key in it. @type {Map<Base64, Item>} */
  const items = new Map();
  const compacted = new Error(`The revision is compacted: run "sternpost undo ${revision}" with --url and the backups.`);
  const request = { ...rangeOf(prefix), start_revision: revision, prev_kv: true, fragment: true };
  for await (const { events = [], fragment, compact_revision } of watch(request, signal)) {
    const own = events.filter(({ kv }) => kv.mod_revision === revision);
    if (compact_revision) break;
    for (const { kv, prev_kv } of own) {
      if (!items.has(kv.key) && kv.version !== "1" && !prev_kv) throw compacted;
      const { before } = items.get(kv.key) ?? { before: prev_kv };
      items.set(kv.key, { key: kv.key, value: before?.value ?? "", isDeleted: !kv.version, before });
    }
    if (items.size > UNDO_KEYS_MAX) throw new Error(`The revision changed more than ${number(UNDO_KEYS_MAX)} keys: run "sternpost undo ${revision}".`);
    if (own.length < events.length || (own.length > 0 && !fragment)) return [...items.values()];
  }
  throw compacted;
}

/** Whether a key's last change, before a revision if there is one, is `revision`. @param {Base64} key @param {string} revision @param {string} [before] */
const endsAt = async (key, revision, before) => (await call("History", { key, before })).changes?.[0]?.mod_revision === revision;

/** Writes the keys that haven't changed since, and returns them. @param {Item[]} batch @param {string} revision */
async function revert(batch, revision) {
  // A comparison can't see that a key was created and deleted again.
  const areOpen = await Promise.all(batch.map(({ key, isDeleted }) => !isDeleted || endsAt(key, revision)));
  const open = batch.filter((_, at) => areOpen[at]);
  const success = open.map(({ key, value, isDeleted, before }) => {
    const write = before ? { request_put: { key, value, lease: before.lease } } : { request_delete_range: { key } };
    return { request_txn: { compare: [unchanged(key, isDeleted ? "0" : revision)], success: [write] } };
  });
  const { header, responses } = await call("Txn", { success });
  const isKept = async (/** @type {Item} */ { key, isDeleted }, /** @type {number} */ at) => {
    if (!responses[at].response_txn.succeeded) return false;
    if (!isDeleted || (await endsAt(key, revision, header.revision))) return true;
    await call("Txn", { compare: [unchanged(key, header.revision)], success: [{ request_delete_range: { key } }] });
    return false;
  };
  const areKept = await Promise.all(open.map(isKept));
  return open.filter((_, at) => areKept[at]);
}

/** Leaves out the keys that the server refuses. @param {Item[]} batch @param {string} revision @returns {Promise<Item[]>} */
const revertPermitted = (batch, revision) =>
  revert(batch, revision).catch(async (error) => {
    if (!isDenied(error) && !(error instanceof RangeError)) throw error;
    return batch.length > 1 ? (await Promise.all(batch.map((item) => revertPermitted([item], revision)))).flat() : [];
  });

/** @param {Item[]} items */
async function withLivingLeases(items) {
  const leases = new Set(items.map((it) => it.before?.lease));
  for (const ID of leases) if (ID && Number((await call("LeaseTimeToLive", { ID })).TTL) < 0) leases.delete(ID);
  return items.filter((it) => leases.has(it.before?.lease));
}

/** @param {Item[]} items @param {(item: Item) => string} label */
const listing = (items, label) => block(items.slice(0, KEYS_LISTED).map((it) => `${label(it)}  ${escaped(atob(it.key))}\n`), items.length > KEYS_LISTED && "…");

/** @param {Bytes} prefix @param {string} revision */
async function undo(prefix, revision) {
  const title = `Undo revision ${revision}`;
  const items = await withProgress(title, (_, signal) => changesOf(prefix, revision, signal));
  const scope = prefix !== "" && note("Only the keys with the prefix ", data(prefix), ". The revision may have changed others too.");
  const plan = [scope, note("A key stays as it is if it has changed since, if its lease has ended, or if you may not write it."), listing(items, (it) => (it.isDeleted ? "restore" : it.before ? "revert " : "delete "))];
  if (!(await ask({ title, action: `Undo ${count(items.length, "change")}`, isWide: true }, plan))) return;
  const left = new Set(items);
  await withProgress(title, async (show, signal) =>
    inBatches(await withLivingLeases(items), async (batch, done) => {
      if (signal.aborted) throw new Error("You have stopped the undo. It is safe to repeat.");
      show(`${number(done)} of ${count(items.length, "key")}`);
      for (const item of await revertPermitted(batch, revision)) left.delete(item);
    }),
  );
  if (left.size > 0) await ask({ title: `Skipped ${count(left.size, "key")}`, action: "Close", isWide: true }, listing([...left], () => "skipped"));
  reload();
  toast(`Reverted ${number(items.length - left.size)} of ${count(items.length, "key")}.`);
}

/** @param {Bytes} prefix @param {string} revision @returns {HTMLElement} */
export const undoButton = (prefix, revision) => button("Undo…", () => undo(prefix, revision));

/**
 * Yields the newest revisions of a prefix whenever there are more.
 * @param {Bytes} prefix @param {bigint} from @param {AbortSignal} signal
 */
async function* revisions(prefix, from, signal) {
  /** @type {{ revision: string, puts: number, deletions: number, keys: Bytes[] }[]} */
  const all = [];
  for (;;) {
    for await (const { events = [], compact_revision } of watch({ ...rangeOf(prefix), start_revision: String(from), fragment: true }, signal)) {
      if (compact_revision) from = BigInt(compact_revision) + 1n;
      for (const { kv } of events) {
        if (all[0]?.revision !== kv.mod_revision) all.unshift({ revision: kv.mod_revision, puts: 0, deletions: 0, keys: [] });
        all[0][kv.version ? "puts" : "deletions"]++;
        if (all[0].keys.length < KEYS_NAMED) all[0].keys.push(atob(kv.key));
        all.splice(REVISIONS_SHOWN);
      }
      yield { all, from };
    }
  }
}

/** A card that starts on request, because the history may be large. @param {Bytes} prefix @param {Session} session @param {AbortSignal} signal */
export function recentChanges(prefix, session, signal) {
  const [view, status] = [h("div"), h("span", { role: "status", class: "muted" })];
  const start = button("Show recent changes", async () => {
    start.hidden = true;
    try {
      const first = BigInt((await call("Browse", { prefix: btoa(prefix) }, signal)).revision) - REVISIONS_READ;
      for await (const { all, from } of revisions(prefix, first > 1n ? first : 1n, signal)) {
        const rows = all.map(({ revision, puts, deletions, keys }) => {
          const names = [keys.map((key) => h("div", {}, link("key", key))), puts + deletions > keys.length && "…"];
          return [revision, number(puts), number(deletions), names, session.console_writes && undoButton(prefix, revision)];
        });
        fill(status, `Since revision ${from}. "sternpost history" also lists earlier changes.`);
        fill(view, rows.length > 0 && table(["Revision", "Put", "Deleted", "Keys", "Actions"], rows));
      }
    } catch (error) {
      fill(status, `Out of date: ${visible(messageOf(error))}`);
      start.hidden = false;
    }
  });
  return card("Recent changes", row(start, status), view);
}
