// Space and traffic by prefix as a treemap and a table, the largest keys, and the clients.
// @ts-nocheck

import { call } from "./api.js";
import { button, card, crumbs, data, download, fill, h, link, note, reload, row, table } from "./dom.js";
import { csv, escaped, number, size } from "./text.js";

const TILES_MAX = 30;
const ROWS_MAX = 100;
const TRUNK_SHARE = 0.95;
// The treemap is about this much wider than high.
const aspect = () => Math.min(innerWidth, 1100) / 320;
const weight = (items) => items.reduce((sum, item) => sum + Number(item.held_bytes ?? 0), 0);

/** Divides a rectangle among items, in halves of similar weight along its longer side. */
function layout(items, [x, y, width, height]) {
  if (items.length < 2) return items.map((item) => [item, [x, y, width, height]]);
  let cut = 1;
  while (weight(items.slice(0, cut + 1)) <= weight(items) / 2) cut++;
  const share = weight(items.slice(0, cut)) / weight(items);
  const [first, second] =
    width * aspect() > height
      ? [[x, y, width * share, height], [x + width * share, y, width * (1 - share), height]]
      : [[x, y, width, height * share], [x, y + height * share, width, height * (1 - share)]];
  return [...layout(items.slice(0, cut), first), ...layout(items.slice(cut), second)];
}

/** The table has the same links and figures, so keyboards and screen readers skip the picture. */
function treemap(root, children, open) {
  const largest = children.slice(0, TILES_MAX);
  const rest = { held_bytes: weight([root]) - weight(largest) };
  const items = [...largest, rest].filter((item) => item.held_bytes > 0);
  const tiles = layout(items, [0, 0, 100, 100]).map(([item, box], at) => {
    const label = [item === rest ? h("span", {}, "other keys") : data(item.prefix.slice(root.prefix.length)), h("span", {}, size(item.held_bytes))];
    const tile = item === rest ? link("keys", root.prefix, label) : open(item, label);
    ["left", "top", "width", "height"].forEach((side, nth) => tile.style.setProperty(side, `${box[nth]}%`));
    tile.style.setProperty("--hue", 200 + at * 47);
    tile.tabIndex = -1;
    return tile;
  });
  return h("div", { class: "treemap", "aria-hidden": true }, tiles);
}

function prefixes(wanted, counted, signal) {
  const named = (it) => ({ ...it, prefix: atob(it.prefix ?? "") });
  const all = counted.prefixes.map(named);
  // A heavy key appears under the longest of its prefixes that was counted.
  const parentOf = (key) => all.reduce((longest, { prefix }) => (key.startsWith(prefix) && prefix.length > longest.length ? prefix : longest), "");
  const heavy = (counted.heavy_keys ?? []).map(named).map((it) => ({ ...it, isKey: true, parent: parentOf(it.prefix) }));
  const childrenOf = ({ prefix }) => {
    const folders = all.filter((it) => it.prefix.startsWith(prefix) && /^[^/]*\/$/.test(it.prefix.slice(prefix.length)));
    return [...folders, ...heavy.filter((it) => it.parent === prefix)].sort((one, other) => weight([other]) - weight([one]));
  };
  let root = all.find((it) => it.prefix === wanted) ?? all[0];
  // A level with one prefix shows nothing, even beside a tiny key such as Kubernetes' compact_rev_key.
  const isTrunk = (children) => children.length === 1 && !children[0].isKey && weight(children) >= TRUNK_SHARE * weight([root]);
  while (isTrunk(childrenOf(root))) [root] = childrenOf(root);
  const open = (item, label) => link(item.isKey ? "key" : childrenOf(item).length ? "usage" : "keys", item.prefix, label);
  const rate = (count = 0) => number((count * 1000) / (counted.window_millis ?? 1));
  const rows = childrenOf(root).slice(0, ROWS_MAX).map((it) => {
    const resource = it.resource && !it.prefix.includes(it.resource) && ` ${it.resource}`;
    const rates = it.isKey ? ["", ""] : [rate(it.writes), rate(it.reads)];
    return [[open(it, data(it.prefix.slice(root.prefix.length) || it.prefix)), resource], size(it.held_bytes), number(it.revisions), size(it.bytes), number(it.keys), ...rates];
  });
  const columns = ["held_bytes", "revisions", "bytes", "keys"];
  const save = () => download("usage.csv", csv([["prefix", ...columns], ...all.map((it) => [escaped(it.prefix), ...columns.map((name) => it[name] ?? 0)])]));
  const recount = button("Count now", async () => {
    fill(recount, "Counting…");
    await call("Usage", { recount: true }, signal).finally(() => fill(recount, "Count now"));
    reload();
  });
  const age = `Counted at revision ${number(counted.revision)}, ${new Date(Number(counted.counted_unix_millis)).toLocaleTimeString()}.`;
  const figures = table(["Prefix or key", "Held", "Revisions", "Size", "Keys", "Writes/s", "Reads/s"], rows);
  const footer = row(recount, button("Download CSV", save), note(age, counted.truncated && " Small prefixes are not listed."));
  return [crumbs("usage", root.prefix), card(`${size(root.held_bytes)} with old revisions`, treemap(root, childrenOf(root), open), figures, footer)];
}

export async function usage(prefix, _, signal) {
  const counted = await call("Usage", {}, signal);
  const largest = (counted.largest_keys ?? []).map((it) => [link("key", atob(it.key)), size(it.bytes)]);
  const clients = (counted.clients ?? []).slice(0, ROWS_MAX).map((it) => {
    return [h("bdi", {}, it.client), number(it.requests), number(it.errors), size(it.received_bytes), size(it.sent_bytes), number(it.watches)];
  });
  return [
    h("h1", {}, "Usage"),
    prefixes(prefix, counted, signal),
    card("Clients of this member", table(["Client", "Requests", "Errors", "Received", "Sent", "Watches"], clients)),
    card("Largest keys", table(["Key", "Size"], largest)),
  ];
}
