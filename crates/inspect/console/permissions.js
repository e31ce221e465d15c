// Reads and describes the permissions of users and roles.

import { call, stream } from "./api.js";
import { data, link } from "./dom.js";
import { rangeOf } from "./text.js";

/** @typedef {{ key: Bytes, isFolder: boolean, isCut?: boolean }} Root A prefix or a single key. A range may be cut after it. */

/** The tree lists this many keys of a permission for a range. */
const RANGE_KEYS_MAX = 2000;

export const RIGHTS = { READ: "read", WRITE: "write", READWRITE: "read and write" };

/** @param {string} [name] */
export const rolesOf = async (name) => (await call("UserGet", { name })).roles ?? [];
/** @param {string} role */
export const permissionsOf = async (role) => (await call("RoleGet", { role })).perm ?? [];

/** @param {Permission} permission @returns {Content} */
export function describe({ permType = "READ", key = "", range_end = "" }) {
  const [first, end, right] = [atob(key), atob(range_end), RIGHTS[permType]];
  if (end === "") return [`${right} the key `, link("key", first)];
  if (end === "\0" && first <= "\0") return [`${right} `, link("keys", "", "all keys")];
  if (rangeOf(first).range_end === range_end) return [`${right} the prefix `, link("keys", first)];
  return [`${right} from `, link("keys", first), end !== "\0" && [" up to ", data(end)]];
}

/** A range that is no prefix can't be browsed, so its keys are listed. @param {Permission} permission @returns {Promise<Root[]>} */
async function rootsOf({ key = "", range_end }) {
  if (!range_end || rangeOf(atob(key)).range_end === range_end) return [{ key: atob(key), isFolder: Boolean(range_end) }];
  const parts = await Array.fromAsync(stream("RangeStream", { key, range_end, keys_only: true, limit: RANGE_KEYS_MAX + 1 }));
  const keys = parts.flatMap((part) => part.range_response.kvs ?? []);
  return keys.slice(0, RANGE_KEYS_MAX).map((it, at) => ({ key: atob(it.key), isFolder: false, isCut: at === RANGE_KEYS_MAX - 1 && keys.length > RANGE_KEYS_MAX }));
}

/** The prefixes and single keys that a user may read, without overlaps. @param {Session} session */
export async function readableRoots(session) {
  const permissions = (await Promise.all((await rolesOf(session.user)).map(permissionsOf))).flat();
  const all = (await Promise.all(permissions.filter(({ permType, key }) => permType !== "WRITE" && key).map(rootsOf)))
    .flat()
    .sort((one, other) => (one.key === other.key ? Number(other.isFolder) - Number(one.isFolder) : one.key < other.key ? -1 : 1));
  /** @type {Root[]} */
  const roots = [];
  for (const root of all) {
    const last = roots.at(-1);
    if (!last || !(last.isFolder ? root.key.startsWith(last.key) : root.key === last.key)) roots.push(root);
  }
  return roots;
}
