// One key: its value, its revisions with their differences, and the editor.

import { call } from "./api.js";
import { block, button, card, confirmed, crumbs, data, download, fill, h, link, note, paged, reload, row, submit } from "./dom.js";
import { difference, formats } from "./formats.js";
import { liveChanges } from "./keys.js";
import { command, decode, encode, escaped, id, isPlain, size, toArray, unescaped } from "./text.js";

const valueOf = (change) => atob(change?.value ?? "");

async function viewer(key, value) {
  const [shown, copied] = [block(), h("div")];
  const choices = (await formats(value)).map(([label, text]) => {
    const choice = button(label, () => {
      fill(shown, text());
      for (const other of choices) other.setAttribute("aria-pressed", other === choice);
    });
    return choice;
  });
  choices[0].click();
  const copy = (...parts) => async () => {
    const line = command(...parts);
    // Without HTTPS there is no clipboard, so the command is selected as well.
    getSelection().selectAllChildren(fill(copied, block(line)));
    await navigator.clipboard?.writeText(line);
  };
  const save = button("Download", () => download("value.bin", toArray(value)));
  return [row(choices), shown, row(button("Copy etcdctl get", copy(key)), button("Copy etcdctl put", copy(key, value)), save), copied];
}

/** Writes only if the key is still at the revision on this page. `current` is missing for a new key. */
function editor(key, current) {
  const value = valueOf(current);
  const plain = isPlain(value);
  const area = h("textarea", { rows: 6, spellcheck: false });
  area.value = plain ? decode(value) : escaped(value, "\n");
  const write = async (operation) => {
    const unchanged = { key: btoa(key), target: "MOD", result: "EQUAL", mod_revision: current?.mod_revision ?? "0" };
    const { succeeded } = await call("Txn", { compare: [unchanged], success: [operation] });
    if (!succeeded) throw new Error("Conflict: the key has changed since you opened it, so nothing was written. Copy your text, then reload.");
    reload();
  };
  const save = () => write({ request_put: { key: btoa(key), value: btoa((plain ? encode : unescaped)(area.value)), lease: current?.lease } });
  const remove = async () => (await confirmed(["Delete ", data(key), "?"], "Delete key")) && write({ request_delete_range: { key: btoa(key) } });
  const label = h("label", {}, plain ? "New value" : "New value, with \\xNN for a byte and \\\\ for a backslash", area);
  return card(current ? "Edit" : "Create", h("form", { submit: save }, label, row(submit("Save"), current && button("Delete…", remove))));
}

/** A revision, which shows its difference to the one before when it is opened. */
function revision(change, before) {
  const body = h("div");
  const toggle = async () => {
    const earlier = before ?? (await call("History", { key: change.key, before: change.mod_revision })).changes?.[0];
    const texts = await Promise.all([earlier, change].map(async (it) => (await formats(valueOf(it)))[0][1]()));
    const lines = difference(...texts).map(([sign, line]) => h({ "+": "ins", "-": "del" }[sign] ?? "span", {}, `${sign} ${line}\n`));
    const save = change.version && button("Download this revision", () => download(`value-${change.mod_revision}.bin`, toArray(valueOf(change))));
    fill(body, !earlier && change.version !== "1" && note("Earlier revisions are compacted."), block(lines), save);
  };
  const what = change.version ? `version ${change.version}, ${size(valueOf(change).length)}` : "deleted";
  return h("details", { toggle }, h("summary", {}, `Revision ${change.mod_revision}: ${what}`), body);
}

export async function key(name, session, signal) {
  if (name === "") throw new Error("A key can't be empty.");
  const history = h("div");
  let newest, before;
  const more = await paged(history, async () => {
    const { changes = [], more } = await call("History", { key: btoa(name), before }, signal);
    newest ??= changes[0];
    before = changes.at(-1)?.mod_revision;
    return [changes.map((change, at) => revision(change, changes[at + 1])), more];
  });
  const current = newest?.version ? newest : undefined;
  const lease = current?.lease && [", lease ", link("lease", current.lease, id(current.lease))];
  const facts = current && note(`Revision ${current.mod_revision}, created at revision ${current.create_revision}`, lease);
  return [
    h("h1", {}, data(name)),
    crumbs("keys", name),
    card("Value", current ? [await viewer(name, valueOf(current)), facts] : note("The key doesn't exist.")),
    session.console_writes && editor(name, current),
    newest && card("History", history, more),
    liveChanges({ key: btoa(name) }, signal),
  ];
}
