// Exports and imports the keys of a prefix, in the format of `etcdctl get --prefix -w json`.

import { call, messageOf, stream, unchanged } from "./api.js";
import { ask, field, input, withProgress } from "./dialog.js";
import { block, download, note, reload, toast, warning } from "./dom.js";
import { count, escaped, number, rangeOf, size, unescaped } from "./text.js";

/** The browser holds the whole file in memory. */
const FILE_BYTES_MAX = 256_000_000;
/** Within these limits, the audit log names every key of a transaction. */
const BATCH_KEYS = 64;
const BATCH_BYTES = 200_000;
const KEYS_LISTED = 200;

/**
 * A key of the file. `stored` describes the key that the cluster has under that name.
 * @typedef {{ key: Base64, value: Base64, hadLease: boolean, stored?: { revision: string, lease?: string, isEqual: boolean } }} Item
 */

/** Downloads the keys as they are at one revision. @param {Bytes} prefix */
export const exportPrefix = (prefix) =>
  withProgress("Export", async (show, signal) => {
    const lines = [];
    let bytes = 0;
    for await (const { range_response: part } of stream("RangeStream", rangeOf(prefix), signal)) {
      for (const { key, value = "", lease } of part.kvs ?? []) {
        const line = `\n${JSON.stringify({ key, value, lease })}`;
        lines.push(line);
        bytes += line.length + 1;
      }
      const head = `{"header":{"revision":${part.header?.revision}},"prefix":"${btoa(prefix)}","count":${lines.length},"kvs":[`;
      if (head.length + bytes + 3 > FILE_BYTES_MAX) throw new Error(`The export exceeds ${size(FILE_BYTES_MAX)}: choose a longer prefix, or save a snapshot.`);
      show(`${count(lines.length, "key")}, ${size(bytes)}`);
      if (part.header && Number(part.count ?? 0) === lines.length) return download(`keys-${part.header.revision}.json`, `${head}${lines.join(",")}\n]}\n`);
    }
    throw new Error("The export was interrupted, so no file was saved.");
  });

/** @param {unknown} text */
function decoded(text) {
  if (typeof text !== "string" || btoa(atob(text)) !== text) throw new Error("a key or a value is not in Base64");
  return atob(text);
}

/** Checks the whole file. @param {File} file */
async function parse(file) {
  try {
    if (file.size > FILE_BYTES_MAX) throw new Error(`it exceeds ${size(FILE_BYTES_MAX)}`);
    const content = JSON.parse(await file.text());
    if (!Array.isArray(content?.kvs)) throw new Error("it has no list of keys");
    const prefix = decoded(content.prefix ?? "");
    /** @type {KeyValue[]} */
    const kvs = content.kvs;
    for (const { key, value = "" } of kvs) {
      decoded(value);
      if (!key || !decoded(key).startsWith(prefix)) throw new Error("a key is empty or lacks the file's prefix");
    }
    if (new Set(kvs.map(({ key }) => key)).size < kvs.length) throw new Error("a key appears twice");
    return { prefix, kvs, isPartial: Boolean(content.more) };
  } catch (error) {
    throw new Error(`Nothing was imported, because the file is not a valid export: ${messageOf(error)}`, { cause: error });
  }
}

/**
 * Sends items in batches, which shrink if the server has lower limits.
 * @template {{ key: Base64, value: Base64 }} T
 * @param {T[]} items @param {(batch: T[], done: number) => Promise<void>} send
 */
export async function inBatches(items, send) {
  for (let done = 0, keysMax = BATCH_KEYS; done < items.length; ) {
    let bytes = 0;
    const batch = items.slice(done, done + keysMax).filter(({ key, value }, at) => (bytes += 2 * key.length + value.length) <= BATCH_BYTES || at === 0);
    try {
      await send(batch, done);
      done += batch.length;
    } catch (error) {
      const isTooLarge = error instanceof RangeError || messageOf(error).includes("too many operations");
      if (batch.length === 1 || !isTooLarge) throw error;
      keysMax = batch.length >> 1;
    }
  }
}

/** Sets `stored`. @param {Item[]} items */
const compare = (items) =>
  withProgress("Import", (show, signal) =>
    inBatches(items, async (batch, done) => {
      show(`Compared ${number(done)} of ${count(items.length, "key")}`);
      const { responses } = await call("Txn", { success: batch.map(({ key }) => ({ request_range: { key } })) }, signal);
      batch.forEach((item, at) => {
        const kv = responses[at].response_range.kvs?.[0];
        item.stored = kv && { revision: kv.mod_revision, lease: kv.lease, isEqual: (kv.value ?? "") === item.value };
      });
    }),
  );

/** Returns the items that the user wants to write, unless the user cancels. @param {Item[]} items */
async function choose(items) {
  const [absent, different] = [items.filter((it) => !it.stored), items.filter((it) => it.stored && !it.stored.isEqual)];
  const [changes, leased] = [[...different, ...absent], absent.filter((it) => it.hadLease)];
  const [overwrites, revives] = [input({ type: "checkbox" }), input({ type: "checkbox" })];
  const listed = changes.slice(0, KEYS_LISTED).map((it) => `${it.stored ? "differs" : "new    "}  ${escaped(atob(it.key))} (${size(atob(it.value).length)})\n`);
  const content = [
    note(`${number(absent.length)} new, ${number(different.length)} different, ${number(items.length - changes.length)} unchanged`),
    changes.length > 0 && block(listed, changes.length > KEYS_LISTED && "…"),
    different.length > 0 && field(`Overwrite ${count(different.length, "key")} with a different value`, overwrites),
    leased.length > 0 && field(`Also create ${count(leased.length, "key")} that had a lease, without an expiry`, revives),
  ];
  if (!(await ask({ title: "Review the import", action: "Import", isWide: true }, content))) return undefined;
  return changes.filter((it) => (it.stored ? overwrites.checked : !it.hadLease || revives.checked));
}

/** @param {Item[]} items */
async function write(items) {
  let written = 0;
  try {
    await withProgress("Import", (show, signal) =>
      inBatches(items, async (batch) => {
        // A batch is never aborted, so that its outcome is known.
        if (signal.aborted) throw new Error("you have stopped it");
        const success = batch.map(({ key, value, stored }) => ({ request_put: { key, value, lease: stored?.lease } }));
        const { succeeded } = await call("Txn", { compare: batch.map(({ key, stored }) => unchanged(key, stored?.revision)), success });
        if (!succeeded) throw new Error("a key has changed since the review");
        show(`Wrote ${number((written += batch.length))} of ${count(items.length, "key")}`);
      }),
    );
  } catch (error) {
    const progress = `${number(written)} of ${count(items.length, "key")}`;
    throw new Error(`The import ended after ${progress}: ${messageOf(error)}. Import the file again to review the rest.`, { cause: error });
  } finally {
    reload();
  }
}

/** @param {File} file */
export async function importFile(file) {
  const { prefix, kvs, isPartial } = await parse(file);
  const target = input({ value: escaped(prefix) });
  const content = [
    note(`The file has ${count(kvs.length, "key")}. Change the prefix to import them elsewhere.`),
    isPartial && warning("The file is incomplete: it was saved with --limit."),
    // etcdctl also omits empty values, so such a file may be right.
    kvs.length > 0 && kvs.every(({ value }) => value === undefined) && warning("The file has no values, as after --keys-only. Each imported key will be empty."),
    field("Import under", target),
  ];
  if (!(await ask({ title: "Import", action: "Review" }, content))) return;
  const start = unescaped(target.value);
  const items = kvs.map(({ key, value = "", lease }) => ({ key: btoa(start + atob(key).slice(prefix.length)), value, hadLease: Boolean(lease) }));
  await compare(items);
  const chosen = await choose(items);
  if (!chosen) return;
  await write(chosen);
  toast(`Imported ${number(chosen.length)} of ${count(items.length, "key")}.`);
}
