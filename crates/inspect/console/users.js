// Users and roles with their permissions, and the forms that change them.

import { call } from "./api.js";
import { change, field, input, select } from "./dialog.js";
import { button, card, h, name, note, pagedTable, row } from "./dom.js";
import { describe, permissionsOf, RIGHTS, rolesOf } from "./permissions.js";
import { rangeOf, unescaped } from "./text.js";

/** @param {Content[]} buttons */
const actions = (...buttons) => h("div", { class: "row end quiet" }, buttons);

/** A button that deletes or revokes after a question. @param {string} action @param {Content} question @param {() => unknown} run */
const removal = (action, question, run) =>
  button(`${action.split(" ")[0]}…`, () => change({ title: action, action, isDangerous: true }, h("p", {}, question), run), "danger");

function newPassword() {
  const [first, second] = [0, 1].map(() => input({ type: "password", autocomplete: "new-password", required: "" }));
  const read = () => {
    if (first.value !== second.value) throw new Error("The passwords differ.");
    return first.value;
  };
  return { fields: h("fieldset", {}, field("New password", first), field("Repeat it", second)), read };
}

function addUser() {
  const [user, without, { fields, read }] = [input({ required: "" }), input({ type: "checkbox" }), newPassword()];
  without.addEventListener("change", () => (fields.disabled = without.checked));
  const send = () => call("UserAdd", { name: user.value, password: without.checked ? "" : read(), options: { no_password: without.checked } });
  return change({ title: "New user", action: "Add user" }, [field("Name", user), fields, field("Client certificate only", without)], send);
}

/** @param {string} user */
function changePassword(user) {
  const { fields, read } = newPassword();
  const send = () => call("UserChangePassword", { name: user, password: read() });
  return change({ title: "Change the password", action: "Change password" }, [note("For ", name(user)), fields], send);
}

/** @param {string} user @param {string[]} roles */
function grantRole(user, roles) {
  const role = select(["", ...roles], { required: "" });
  const send = () => call("UserGrantRole", { user, role: role.value });
  return change({ title: "Grant a role", action: "Grant" }, [note("To ", name(user)), field("Role", role)], send);
}

function addRole() {
  const role = input({ required: "" });
  return change({ title: "New role", action: "Add role" }, field("Name", role), () => call("RoleAdd", { name: role.value }));
}

/** @param {string} role */
function grantPermission(role) {
  const [key, end] = [input({ required: "" }), input({ required: "", disabled: "" })];
  const encoded = (/** @type {HTMLInputElement} */ control) => btoa(unescaped(control.value));
  /** @type {Record<string, () => Permission>} */
  const scopes = {
    "a prefix": () => rangeOf(unescaped(key.value)),
    "one key": () => ({ key: encoded(key) }),
    "a range": () => ({ key: encoded(key), range_end: encoded(end) }),
    "all keys": () => rangeOf(""),
  };
  const [right, scope] = [select(Object.values(RIGHTS)), select(Object.keys(scopes))];
  scope.addEventListener("change", () => ([key.disabled, end.disabled] = [scope.value === "all keys", scope.value !== "a range"]));
  const content = [note("To ", name(role)), field("Right", right), field("Scope", scope), field("Key or prefix", key), field("End, exclusive", end)];
  const send = async () => {
    const range = scopes[scope.value]();
    if (scope.value === "a range" && atob(range.range_end ?? "") <= atob(range.key ?? "") && end.value !== "\\x00") throw new Error("The end of the range must come after its first key.");
    // The server replaces the right to the same range, but a grant should take nothing away.
    const held = (await permissionsOf(role)).find((it) => it.key === range.key && it.range_end === range.range_end);
    const wanted = Object.keys(RIGHTS)[right.selectedIndex];
    await call("RoleGrantPermission", { name: role, perm: { permType: held && (held.permType ?? "READ") !== wanted ? "READWRITE" : wanted, ...range } });
  };
  return change({ title: "Grant a permission", action: "Grant" }, content, send);
}

function enableAuthentication() {
  const send = () => call("UserGrantRole", { user: "root", role: "root" }).then(() => call("AuthEnable"));
  const content = note("Every client must then sign in, and so must you. The user root gets the role root: make sure that you have its password or certificate.");
  return change({ title: "Enable authentication?", action: "Enable authentication", isDangerous: true }, content, send);
}

/** @param {Content} what @param {Content} revoke */
const grant = (what, revoke) => h("div", { class: "row quiet" }, h("span", {}, what), revoke);

/** @param {string[]} users @param {string[]} roles @param {boolean} [manages] */
const userTable = (users, roles, manages) =>
  pagedTable(["User", "Roles", ...(manages ? ["Actions"] : [])], users, async (/** @type {string} */ user) => {
    const own = await rolesOf(user);
    const revoke = (/** @type {string} */ role) =>
      removal("Revoke role", ["Take the role ", name(role), " from ", name(user), "?"], () => call("UserRevokeRole", { name: user, role }));
    const cells = [name(user), own.map((role) => grant(name(role), manages && revoke(role)))];
    if (!manages) return cells;
    // The role root can be granted even if it was never added.
    const others = [...new Set([...roles, "root"])].filter((role) => !own.includes(role));
    const remove = removal("Delete user", ["Delete the user ", name(user), "?"], () => call("UserDelete", { name: user }));
    return [...cells, actions(button("Grant role…", () => grantRole(user, others)), button("Password…", () => changePassword(user)), remove)];
  });

/** @param {string[]} roles @param {boolean} [manages] */
const roleTable = (roles, manages) =>
  pagedTable(["Role", "May", ...(manages ? ["Actions"] : [])], roles, async (/** @type {string} */ role) => {
    if (role === "root") return [name(role), "do everything", ...(manages ? [""] : [])];
    const revoke = (/** @type {Permission} */ it) => {
      const send = () => call("RoleRevokePermission", { role, key: it.key, range_end: it.range_end });
      return removal("Revoke permission", [name(role), " will lose the permission to ", describe(it)], send);
    };
    const granted = (await permissionsOf(role)).map((it) => grant(describe(it), manages && revoke(it)));
    const cells = [name(role), granted.length > 0 ? granted : "do nothing"];
    if (!manages) return cells;
    const remove = removal("Delete role", ["Delete the role ", name(role), " and take it from all users?"], () => call("RoleDelete", { role }));
    return [...cells, actions(button("Grant permission…", () => grantPermission(role)), remove)];
  });

/** @param {Session} session */
export const ownPermissions = async (session) => roleTable(await rolesOf(session.user));

/** @type {Page} */
export async function users(_, session, signal) {
  const manages = session.is_admin && session.console_writes;
  const title = h("div", { class: "title" }, h("h1", {}, "Users and roles"), manages && row(button("New user…", addUser), button("New role…", addRole)));
  if (!session.is_admin) return [title, card("Your permissions", await ownPermissions(session))];
  const [{ users = [] }, { roles = [] }] = await Promise.all([call("UserList", {}, signal), call("RoleList", {}, signal)]);
  const enable = users.includes("root") ? button("Enable authentication…", enableAuthentication) : note("To enable it, add the user root.");
  const open = !session.user && row(note("Authentication is disabled, so every client may do everything."), manages && enable);
  return [title, open, card("Users", await userTable(users, roles, manages)), card("Roles", await roleTable(roles, manages))];
}
