// The rules that limit clients and prefixes, and the forms that change them.

import { call } from "./api.js";
import { change, field, input, select } from "./dialog.js";
import { button, card, data, h, name, note, table } from "./dom.js";
import { count, number, size, unescaped } from "./text.js";

/** @type {Record<string, string>} */
const KINDS = { WRITES: "Writes per second", READ_BYTES: "Bytes read per second", QUOTA_BYTES: "Quota of bytes", QUOTA_KEYS: "Quota of keys" };

/** Asks for a new rule. @param {string} [initialClient] */
export function setLimit(initialClient = "") {
  const client = input({ value: initialClient, placeholder: "user:NAME, cert:NAME or an IP address" });
  const [prefix, kind, warns] = [input(), select(Object.values(KINDS)), input({ type: "checkbox" })];
  const [limit, minutes] = [input({ type: "number", min: 0, required: "" }), input({ type: "number", min: 1 })];
  const send = () => {
    const target = { client: client.value.trim(), prefix: btoa(unescaped(prefix.value)) };
    const rule = { ...target, kind: Object.keys(KINDS)[kind.selectedIndex], limit: limit.valueAsNumber, only_warns: warns.checked };
    return call("ChangeLimits", { set: [rule], lifetime_millis: (minutes.valueAsNumber || 0) * 60_000 });
  };
  const fields = [field("Client", client), field("Prefix", prefix), field("Kind", kind), field("Limit", limit)];
  const options = [field("Minutes until a rate expires (optional)", minutes), field("Only warn", warns)];
  return change({ title: "Set a limit", action: "Set limit" }, [note("A rate needs a client, a prefix or both. A quota needs a prefix."), fields, options], send);
}

/** @param {LimitRule} rule */
const remove = (rule) =>
  change({ title: "Remove this limit?", action: "Remove limit", isDangerous: true }, note(KINDS[rule.kind]), () => call("ChangeLimits", { removed: [rule] }));

/** @type {Page} */
export async function limits(_, session, signal) {
  const { rules = [], sizes = [], unix_millis } = await call("Limits", {}, signal);
  const rows = rules.map((rule) => {
    const amount = (text = "0") => (rule.kind.endsWith("BYTES") ? size(Number(text)) : number(Number(text)));
    const used = rule.kind.startsWith("QUOTA") && sizes.find((it) => it.prefix === rule.prefix);
    const expires = rule.expires_unix_millis ? `${Math.ceil((Number(rule.expires_unix_millis) - Number(unix_millis)) / 60_000)} min` : "never";
    const mode = [rule.only_warns ? "warns " : "enforces ", session.console_writes && button("Remove…", () => remove(rule))];
    const usage = used && amount(rule.kind === "QUOTA_KEYS" ? used.keys : used.bytes);
    return [name(rule.client), data(atob(rule.prefix ?? "")), KINDS[rule.kind], amount(rule.limit), usage, expires, mode];
  });
  const title = h("div", { class: "title" }, h("h1", {}, "Limits"), session.console_writes && button("Set limit…", () => setLimit()));
  const headings = ["Client", "Prefix", "Kind", "Limit", "Used", "Expires in", "Mode"];
  return [title, card(count(rules.length, "rule"), rules.length ? table(headings, rows) : note("No client or prefix is limited."))];
}
