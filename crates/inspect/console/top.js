// Live rates of the calls on all members, by client, method and prefix, and the hottest keys.

import { button, card, data, fill, h, link, name, note, table, warning } from "./dom.js";
import { setLimit } from "./limits.js";
import { poll } from "./poll.js";
import { number, size } from "./text.js";

const WINDOW_MS = 2000;
const PAUSE_MS = 200;
const ROWS_MAX = 15;
const FIGURES = ["Requests/s", "Errors/s", "Received/s", "Sent/s", "Mean ms", "Slowest ms", "Waiting"];

/** @type {(traffic: Traffic, count?: string) => number} */
const rate = (traffic, count) => (Number(count ?? 0) * 1000) / Number(traffic.window_millis ?? 1);

/** @param {Traffic} traffic @param {TrafficRow} it */
const figures = (traffic, it) => [
  number(rate(traffic, it.requests)),
  number(rate(traffic, it.errors)),
  size(Math.round(rate(traffic, it.received_bytes))),
  size(Math.round(rate(traffic, it.sent_bytes))),
  number(Number(it.micros ?? 0) / 1000 / Number(it.requests ?? 1)),
  number(Number(it.slowest_micros ?? 0) / 1000),
  number(Number(it.waiting ?? 0)),
];

/** @type {(traffic: Traffic, headings: string[], rows: TrafficRow[] | undefined, names: (row: TrafficRow) => Content[]) => Content} */
const rates = (traffic, headings, rows = [], names) =>
  table([...headings, ...FIGURES], rows.slice(0, ROWS_MAX).map((it) => [...names(it), ...figures(traffic, it)]));

/** @param {Traffic} traffic */
const missing = ({ silent_members }) => silent_members && warning(`The calls to these members are missing: ${silent_members.join(", ")}.`);

/**
 * Keeps `element` up to date with the calls on all members.
 * @param {HTMLElement} element @param {AbortSignal} signal @param {(traffic: Traffic) => Content} render
 */
function observe(element, signal, render) {
  fill(element, note("Observing…"));
  poll(["Traffic", { window_millis: WINDOW_MS }], PAUSE_MS, signal, element, (traffic) => fill(element, missing(traffic), render(traffic)));
  return element;
}

/** The busiest clients, for the overview. @param {AbortSignal} signal */
export const clusterTraffic = (signal) =>
  observe(h("div"), signal, (traffic) => {
    const rows = [{ ...traffic.total, client: "all clients" }, ...(traffic.clients ?? []).slice(0, 3)];
    return rates(traffic, ["Client"], rows, (it) => [name(it.client)]);
  });

/** @type {Page} */
export async function top(_, session, signal) {
  const prefix = (/** @type {TrafficRow} */ it) => data(atob(it.prefix ?? ""));
  const limit = (/** @type {TrafficRow} */ it) => session.console_writes && [" ", button("Limit…", () => setLimit(it.client))];
  const tables = observe(h("div"), signal, (traffic) => {
    const keys = (traffic.keys ?? []).slice(0, ROWS_MAX).map((it) => [link("key", atob(it.key)), number(rate(traffic, it.requests))]);
    return [
      card("Heaviest flows", rates(traffic, ["Client", "Method", "Prefix"], traffic.flows, (it) => [name(it.client), it.method ?? "", prefix(it)])),
      card("Clients", rates(traffic, ["Client", "From"], traffic.clients, (it) => [[name(it.client), limit(it)], it.address ?? ""])),
      card("Methods", rates(traffic, ["Method"], traffic.methods, (it) => [it.method ?? ""])),
      card("Prefixes", rates(traffic, ["Prefix"], traffic.prefixes, (it) => [prefix(it)])),
      card("Hottest keys", table(["Key", "Requests/s"], keys)),
    ];
  });
  return [h("h1", {}, "Top"), tables];
}
