// Leases with their keys, and the forms that change them.

import { call, stream } from "./api.js";
import { ask, change, field, input, integer } from "./dialog.js";
import { address, button, card, data, fill, h, link, note, pagedTable, reload, row, toast } from "./dom.js";
import { poll } from "./poll.js";
import { count, id, number, unescaped } from "./text.js";

const KEYS_SHOWN = 3;
const COUNTDOWN_MS = 1000;

/** @param {Responses["LeaseTimeToLive"]} lease */
const timeLeft = ({ TTL = "0", grantedTTL }) => (Number(TTL) < 0 ? "expired" : `${number(Number(TTL))} of ${number(Number(grantedTTL))} s`);

function grant() {
  const seconds = integer({ value: 3600, required: "" });
  return ask({ title: "New lease", action: "Grant lease" }, field("Time to live in seconds", seconds), async () => {
    location.hash = address("lease", (await call("LeaseGrant", { TTL: Number(seconds.value) })).ID);
  });
}

/** @param {string} ID */
async function renew(ID) {
  const done = new AbortController();
  const { value } = await stream("LeaseKeepAlive", { ID }, done.signal).next();
  done.abort();
  if (!value?.TTL) throw new Error("The lease has expired, and can't be renewed.");
  toast("Renewed.");
  reload();
}

/** @param {string} ID */
async function revoke(ID) {
  const { keys = [] } = await call("LeaseTimeToLive", { ID, keys: true });
  const content = note(`This deletes all keys of the lease ${id(ID)}: ${count(keys.length, "key")} at present.`);
  await change({ title: "Revoke this lease?", action: "Revoke lease", isDangerous: true }, content, () => call("LeaseRevoke", { ID }));
}

/** @param {string} lease */
function attach(lease) {
  const key = input({ required: "" });
  const send = () => call("Txn", { success: [{ request_put: { key: btoa(unescaped(key.value)), lease, ignore_value: true } }] });
  return change({ title: "Attach a key", action: "Attach" }, [note("The key is deleted when the lease ends."), field("Existing key", key)], send);
}

/** @param {string} lease @param {Base64} key */
const detach = (lease, key) =>
  change({ title: "Detach this key?", action: "Detach" }, note(data(atob(key)), " will no longer expire."), async () => {
    const compare = [{ key, target: "LEASE", result: "EQUAL", lease }];
    const { succeeded } = await call("Txn", { compare, success: [{ request_put: { key, ignore_value: true } }] });
    if (!succeeded) throw new Error("The key no longer has this lease.");
  });

/** @type {Page} */
export async function leases(_, session, signal) {
  const { leases = [] } = await call("LeaseLeases", {}, signal);
  const view = await pagedTable(["Lease", "Time left", "Keys"], leases, async (/** @type {{ ID: string }} */ { ID }) => {
    const { keys = [], ...times } = await call("LeaseTimeToLive", { ID, keys: true }, signal);
    const rest = keys.length > KEYS_SHOWN && link("lease", ID, `all ${number(keys.length)}`);
    return [link("lease", ID, id(ID)), timeLeft(times), [keys.slice(0, KEYS_SHOWN).map((key) => h("div", {}, link("key", atob(key)))), rest]];
  });
  const title = h("div", { class: "title" }, h("h1", {}, "Leases"), session.console_writes && button("New lease…", grant));
  return [title, card(count(leases.length, "lease"), leases.length > 0 && note(`As of ${new Date().toLocaleTimeString()}.`), view)];
}

/** The console's links have decimal IDs, and etcdctl prints hexadecimal ones. @param {string} text */
function parseId(text) {
  if (/^-?\d{1,19}$/.test(text) && BigInt.asIntN(64, BigInt(text)) === BigInt(text)) return text;
  if (/^(0x)?[\da-f]{1,16}$/i.test(text)) return String(BigInt.asIntN(64, BigInt(`0x${text.replace(/^0x/i, "")}`)));
  throw new Error("This is not a lease ID: choose a lease on the page Leases.");
}

/** @type {Page} */
export async function lease(text, session, signal) {
  const ID = parseId(text);
  const { keys = [], ...times } = await call("LeaseTimeToLive", { ID, keys: true }, signal);
  const lives = Number(times.TTL ?? 0) >= 0;
  const manages = session.console_writes && lives;
  const status = h("div", {}, note(`Time left: ${timeLeft(times)}`));
  if (lives) poll(["LeaseTimeToLive", { ID }], COUNTDOWN_MS, signal, status, (now) => (Number(now.TTL) < 0 ? reload() : fill(status, note(`Time left: ${timeLeft(now)}`))));
  const view = await pagedTable(["Key"], keys, (/** @type {Base64} */ key) => [
    h("div", { class: "row quiet" }, link("key", atob(key)), manages && button("Detach…", () => detach(ID, key))),
  ]);
  const actions = manages && row(button("Renew", () => renew(ID)), button("Attach key…", () => attach(ID)), button("Revoke…", () => revoke(ID), "danger"));
  const title = h("div", { class: "title" }, h("h1", {}, `Lease ${id(ID)}`), actions);
  return [title, status, card(count(keys.length, "key"), view)];
}
