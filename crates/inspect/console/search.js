// Searches inside key names. The server examines a bounded number of keys for each request.

import { call } from "./api.js";
import { button, fill, h, link, report } from "./dom.js";
import { count, number } from "./text.js";

/** A search pauses after this many matches or examined keys. */
const MATCHES_MAX = 200;
const EXAMINED_MAX = 1_000_000;

/** @param {Bytes} bytes */
const lowerCase = (bytes) => bytes.replace(/[A-Z]/g, (letter) => letter.toLowerCase());

/**
 * Starts a search, and returns its growing result.
 * @param {Bytes} text @param {import("./permissions.js").Root[]} roots @param {AbortSignal} signal
 * @returns {Content}
 */
export function search(text, roots, signal) {
  const [results, status] = [h("ul", { class: "results" }), h("span", { role: "status", class: "muted" })];
  const add = (/** @type {Bytes} */ key) => results.append(h("li", {}, link("key", key)));
  const [singles, prefixes] = [false, true].map((wanted) => roots.filter((it) => it.isFolder === wanted).map((it) => it.key));
  singles.filter((key) => lowerCase(key).includes(lowerCase(text))).forEach(add);
  let [from, examined] = ["", singles.length];
  /** @type {AbortController | undefined} */
  let running;
  const show = (/** @type {string} */ state) => fill(status, `${state}: ${number(results.children.length)} of ${count(examined, "key")}`);
  const run = async () => {
    running = new AbortController();
    const [matchesEnd, examinedEnd] = [results.children.length + MATCHES_MAX, examined + EXAMINED_MAX];
    fill(toggle, "Stop search");
    try {
      while (prefixes.length > 0 && results.children.length < matchesEnd && examined < examinedEnd) {
        show("Searching");
        const step = await call("Search", { prefix: btoa(prefixes[0]), text: btoa(text), from }, AbortSignal.any([signal, running.signal]));
        step.keys?.forEach((key) => add(atob(key)));
        examined += Number(step.examined ?? 0);
        from = step.next ?? "";
        if (!from) prefixes.shift();
      }
    } finally {
      running = undefined;
      fill(toggle, "Continue").hidden = prefixes.length === 0;
      show(prefixes.length > 0 ? "Paused" : "Found");
    }
  };
  const toggle = button("", () => (running ? running.abort() : run()));
  run().catch(report);
  return [h("div", { class: "bar" }, status, toggle), results];
}
