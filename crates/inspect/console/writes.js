// Changes one key. Each change is shown first, and applies only to the revision that was shown.

import { call, unchanged } from "./api.js";
import { change } from "./dialog.js";
import { exactDifference, readableDifference } from "./difference.js";
import { data, note, toast, warning } from "./dom.js";
import { drafts } from "./editor.js";
import { detect, problem } from "./syntax.js";
import { asText, fromArray, size, valueOf } from "./text.js";

/** Far above what a server accepts by default. */
const UPLOAD_BYTES_MAX = 32_000_000;

/** Whether kube-apiserver has encoded or encrypted a value. An edit would make it unreadable. @param {Bytes} value */
export const isKubernetes = (value) => ["k8s\0", "k8s:enc:"].some((magic) => value.startsWith(magic));

/** @param {Bytes} key */
async function newest(key) {
  const { responses } = await call("Txn", { success: [{ request_range: { key: btoa(key) } }] });
  return responses[0].response_range.kvs?.[0];
}

/** @param {KeyValue | undefined} kv @param {Bytes} [value] */
const has = (kv, value) => (kv && valueOf(kv)) === value;

/**
 * Puts a value, or deletes the key. Either ends the key's draft.
 * @param {Bytes} key @param {KeyValue | undefined} shown @param {Bytes} [value]
 */
async function write(key, shown, value) {
  const operation = value === undefined ? { request_delete_range: { key: btoa(key) } } : { request_put: { key: btoa(key), value: btoa(value), lease: shown?.lease } };
  const { succeeded } = await call("Txn", { compare: [unchanged(btoa(key), shown?.mod_revision)], success: [operation] });
  // An earlier attempt may have succeeded without an answer.
  if (!succeeded && !has(await newest(key), value)) throw new Error("Conflict: the key has changed in the meantime, so nothing was written. Cancel, and review it again.");
  drafts.delete(key);
}

/**
 * @param {Bytes} key @param {KeyValue | undefined} base The revision that the edit began from.
 * @param {Bytes} value @param {string} [error] A syntax error in the value.
 */
export async function save(key, base, value, error) {
  const current = await newest(key);
  if (isKubernetes(valueOf(current))) throw new Error("The key holds a Kubernetes object: change it with kubectl.");
  const conflicts = current?.mod_revision !== base?.mod_revision && !has(current, value);
  const content = [
    note(data(key), ` · ${current ? size(valueOf(current).length) : "new"} → ${size(value.length)}`),
    conflicts && warning(`Conflict: the key was ${current ? "changed" : "deleted"} after you opened it. This is the difference to its present state.`),
    base?.lease && !current?.lease && warning("The key had a lease when you opened it. The saved key has none, and won't expire."),
    error && warning(error),
    exactDifference(valueOf(current), value),
  ];
  const action = conflicts ? "Overwrite" : error ? "Save anyway" : "Save changes";
  await change({ title: "Review the changes", action, isDangerous: conflicts || Boolean(error), isWide: true }, content, async () => {
    await write(key, current, value);
    toast("Saved.");
  });
}

/** @param {Bytes} key @param {KeyValue | undefined} base @param {File} file */
export async function upload(key, base, file) {
  if (file.size > UPLOAD_BYTES_MAX) throw new Error(`The file has ${size(file.size)}, which is too large for a value.`);
  const value = fromArray(new Uint8Array(await file.arrayBuffer()));
  const text = asText(value) ?? "";
  await save(key, base, value, problem(text, detect(key, asText(valueOf(base)) || text)));
}

/** Writes the value of an earlier revision as a new one. @param {KeyValue} earlier */
export async function restore(earlier) {
  const [key, value] = [atob(earlier.key), valueOf(earlier)];
  const current = await newest(key);
  const content = [
    note(data(key)),
    drafts.has(key) && warning("This discards your unsaved changes to the key."),
    isKubernetes(value) && warning("This bypasses the validation and the admission control of Kubernetes."),
    earlier.lease && !current?.lease && warning("That revision had a lease. The restored key has none, and won't expire."),
    await readableDifference(valueOf(current), value),
  ];
  await change({ title: `Restore revision ${earlier.mod_revision}`, action: "Restore", isWide: true }, content, () => write(key, current, value));
}

/** @param {Bytes} key @param {KeyValue} shown */
export const remove = (key, shown) => change({ title: "Delete this key?", action: "Delete key", isDangerous: true }, note(data(key)), () => write(key, shown));
