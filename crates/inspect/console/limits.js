// The rules that limit clients and prefixes, and the forms that change them.

import { call } from "./api.js";
import { change, field, input, integer, select } from "./dialog.js";
import { button, card, data, h, name, note, table } from "./dom.js";
import { count, number, size, unescaped } from "./text.js";

/** A new quota reads all keys of its prefix. */
const QUOTA_TIMEOUT_MS = 600_000;

/** @type {Record<string, string>} */
const KINDS = { WRITES: "Writes per second", READ_BYTES: "Bytes read per second", QUOTA_BYTES: "Quota of bytes", QUOTA_KEYS: "Quota of keys" };

/** Accepts the same units as `sternpost limit set`. @param {string} kind @param {string} text */
function parseLimit(kind, text) {
  if (/^\d+$/.test(text)) return BigInt(text).toString();
  if (!kind.endsWith("BYTES")) throw new Error("The limit must be a whole number, without a unit.");
  const [, digits, unit = " ", binary] = /^(\d+(?:\.\d+)?) *(?:([kmgt])(i)?b?|b)$/.exec(text.toLowerCase()) ?? [];
  if (!digits) throw new Error("The limit must be a size such as 500MiB or 2GB.");
  return String(Math.ceil(Number(digits) * (binary ? 1024 : 1000) ** " kmgt".indexOf(unit)));
}

/** Asks for a new rule. @param {string} [initialClient] */
export function setLimit(initialClient = "") {
  const client = input({ value: initialClient, placeholder: "user:NAME, cert:NAME or an IP address" });
  const [prefix, kind, warns] = [input(), select(Object.values(KINDS)), input({ type: "checkbox" })];
  const [limit, minutes] = [input({ required: "", placeholder: "100, or a size such as 500MiB" }), integer()];
  const send = () => {
    const target = { client: client.value.trim(), prefix: btoa(unescaped(prefix.value)) };
    const chosen = Object.keys(KINDS)[kind.selectedIndex];
    const rule = { ...target, kind: chosen, limit: parseLimit(chosen, limit.value.trim()), only_warns: warns.checked };
    return call("ChangeLimits", { set: [rule], lifetime_millis: Number(minutes.value) * 60_000 }, AbortSignal.timeout(QUOTA_TIMEOUT_MS));
  };
  const fields = [field("Client", client), field("Prefix", prefix), field("Kind", kind), field("Limit", limit)];
  const options = [field("Minutes until a rate expires (optional)", minutes), field("Only warn", warns)];
  return change({ title: "Set a limit", action: "Set limit" }, [note("A rate needs a client, a prefix or both. A quota needs a prefix."), fields, options], send);
}

/** @param {LimitRule} rule */
const amount = (rule, text = "0") => (rule.kind.endsWith("BYTES") ? size(Number(text)) : number(Number(text)));

/** @param {LimitRule} rule */
function remove(rule) {
  const title = `Remove this ${rule.expires_unix_millis ? "temporary" : "permanent"} ${rule.only_warns ? "warning" : "limit"}?`;
  const target = [rule.client && [" by ", name(rule.client)], rule.prefix && [" for the prefix ", data(atob(rule.prefix))]];
  const text = h("p", {}, `${KINDS[rule.kind]}: ${amount(rule, rule.limit)}`, target);
  return change({ title, action: "Remove limit", isDangerous: true }, text, () => call("ChangeLimits", { removed: [rule], removes_exactly: true }));
}

/** @type {Page} */
export async function limits(_, session, signal) {
  const { rules = [], sizes = [], unix_millis } = await call("Limits", {}, signal);
  const rows = rules.map((rule) => {
    const used = rule.kind.startsWith("QUOTA") && sizes.find((it) => it.prefix === rule.prefix);
    const expires = rule.expires_unix_millis ? `${Math.ceil((Number(rule.expires_unix_millis) - Number(unix_millis)) / 60_000)} min` : "never";
    const mode = [rule.only_warns ? "warns " : "enforces ", session.console_writes && button("Remove…", () => remove(rule))];
    const usage = used && amount(rule, rule.kind === "QUOTA_KEYS" ? used.keys : used.bytes);
    return [name(rule.client), data(atob(rule.prefix ?? "")), KINDS[rule.kind], amount(rule, rule.limit), usage, expires, mode];
  });
  const title = h("div", { class: "title" }, h("h1", {}, "Limits"), session.console_writes && button("Set limit…", () => setLimit()));
  const headings = ["Client", "Prefix", "Kind", "Limit", "Used", "Expires in", "Mode"];
  return [title, card(count(rules.length, "rule"), rules.length ? table(headings, rows) : note("No client or prefix is limited."))];
}
