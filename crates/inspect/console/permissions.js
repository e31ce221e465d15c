// Reads and describes the permissions of users and roles.

import { call } from "./api.js";
import { data, link } from "./dom.js";
import { rangeOf } from "./text.js";

/** @typedef {{ key: Bytes, isFolder: boolean }} Root A prefix or a single key. */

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

/** The prefixes and single keys that a user may read, without overlaps. @param {Session} session */
export async function readableRoots(session) {
  const permissions = (await Promise.all((await rolesOf(session.user)).map(permissionsOf))).flat();
  const all = permissions
    .filter(({ permType, key, range_end }) => permType !== "WRITE" && key && (!range_end || rangeOf(atob(key)).range_end === range_end))
    .map(({ key = "", range_end }) => ({ key: atob(key), isFolder: Boolean(range_end) }))
    .sort((one, other) => (one.key === other.key ? Number(other.isFolder) - Number(one.isFolder) : one.key < other.key ? -1 : 1));
  return all.filter(({ key }, at) => !all.slice(0, at).some((it) => (it.isFolder ? key.startsWith(it.key) : key === it.key)));
}
