// Leases with their keys, and users and roles with their permissions.

import { call } from "./api.js";
import { card, data, h, link, name, note, paged, table, tableRow } from "./dom.js";
import { count, id, number, rangeOf } from "./text.js";

const PAGE = 50;
const KEYS_SHOWN = 3;
const RIGHTS = { READ: "read", WRITE: "write", READWRITE: "read and write" };

const lines = (items) => items.map((item) => h("div", {}, item));

/** A table that loads the cells of its items page by page. */
async function pagedTable(headings, items, cells) {
  const view = table(headings, []);
  let shown = 0;
  const more = await paged(view.querySelector("tbody"), async () => {
    const rows = await Promise.all(items.slice(shown, shown + PAGE).map(cells));
    shown += rows.length;
    return [rows.map(tableRow), shown < items.length];
  });
  return items.length ? [view, more] : note("None.");
}

const timeLeft = ({ TTL = 0, grantedTTL }) => (TTL < 0 ? "expired" : `${number(TTL)} of ${number(grantedTTL)} s`);

export async function leases(_, __, signal) {
  const { leases = [] } = await call("LeaseLeases", {}, signal);
  const view = await pagedTable(["Lease", "Time left", "Keys"], leases, async ({ ID }) => {
    const { keys = [], ...times } = await call("LeaseTimeToLive", { ID, keys: true }, signal);
    const rest = keys.length > KEYS_SHOWN && link("lease", ID, `all ${number(keys.length)}`);
    return [link("lease", ID, id(ID)), timeLeft(times), [lines(keys.slice(0, KEYS_SHOWN).map((key) => link("key", atob(key)))), rest]];
  });
  return [h("h1", {}, "Leases"), card(count(leases.length, "lease"), view)];
}

export async function lease(ID, _, signal) {
  const { keys = [], ...times } = await call("LeaseTimeToLive", { ID, keys: true }, signal);
  const view = await pagedTable(["Key"], keys, (key) => [link("key", atob(key))]);
  return [h("h1", {}, `Lease ${id(ID)}`), note(`Time left: ${timeLeft(times)}`), card(count(keys.length, "key"), view)];
}

function permission({ permType = "READ", key = "", range_end = "" }) {
  const [first, end, right] = [atob(key), atob(range_end), RIGHTS[permType]];
  if (end === "") return [`${right} the key `, link("key", first)];
  if (end === "\0" && first <= "\0") return [`${right} `, link("keys", "", "all keys")];
  if (rangeOf(first).range_end === range_end) return [`${right} the prefix `, link("keys", first)];
  return [`${right} from `, link("keys", first), end !== "\0" && [" up to ", data(end)]];
}

const rolesOf = async (user) => (await call("UserGet", { name: user })).roles ?? [];

const roleTable = (roles) =>
  pagedTable(["Role", "May"], roles, async (role) => {
    if (role === "root") return [name(role), "do everything"];
    const { perm } = await call("RoleGet", { role });
    return [name(role), perm ? lines(perm.map(permission)) : "do nothing"];
  });

export const ownPermissions = async (session) => roleTable(await rolesOf(session.user));

export async function users(_, session, signal) {
  const title = h("h1", {}, "Users and roles");
  if (!session.is_admin) return [title, card("Your permissions", await ownPermissions(session))];
  const [{ users = [] }, { roles = [] }] = await Promise.all([call("UserList", {}, signal), call("RoleList", {}, signal)]);
  const view = await pagedTable(["User", "Roles"], users, async (user) => [name(user), lines((await rolesOf(user)).map((role) => name(role)))]);
  const open = !session.user && note("Authentication is disabled, so every client may do everything.");
  return [title, open, card("Users", view), card("Roles", await roleTable(roles))];
}
