// Detects, validates and highlights JSON and YAML. js-yaml parses, and Prism finds the tokens.

import { messageOf } from "./api.js";
import { h } from "./dom.js";

/** Longer texts are too slow to highlight after each keystroke. */
export const HIGHLIGHTED_MAX = 50_000;

/** The syntax that a text seems meant to have, even if it has errors. @param {Bytes} key @param {string} text @returns {Syntax} */
export function detect(key, text) {
  if (/\.ya?ml$/.test(key)) return "YAML";
  // An INI file also begins with a bracket.
  if (key.endsWith(".json") || /^\s*(\{|\[\s*([-\d"{[\]]|true|false|null))/.test(text)) return "JSON";
  const first = text.split("\n", 100).find((line) => !/^\s*(#|$)/.test(line));
  return /^(---|-|[\w./-]+:)(\s|$)/.test(first ?? "") ? "YAML" : "Text";
}

/** A sentence about the first error, if there is one. @param {string} text @param {Syntax} syntax */
export function problem(text, syntax) {
  try {
    if (syntax === "JSON") JSON.parse(text.replace(/^\ufeff/, ""));
    if (syntax === "YAML") jsyaml.loadAll(text);
  } catch (error) {
    const [message] = messageOf(error).split("\n");
    // Applications define their own tags.
    if (!/^unknown (\w+ )?tag/.test(message)) return `Invalid ${syntax}: ${message}`;
  }
  if (syntax === "Escaped bytes" && text.replace(/\\(\\|x[0-9a-fA-F]{2})/g, "").includes("\\")) {
    return "Invalid escape: write \\xNN for a byte, and \\\\ for a backslash.";
  }
}

/** Pairs of a token type and a text, for each line. @param {string} text @param {string} syntax */
function tokenize(text, syntax) {
  /** @type {[string, string][][]} */
  const lines = [[]];
  /** @param {import("prismjs").TokenStream} tokens @param {string} type */
  const add = (tokens, type) => {
    if (Array.isArray(tokens)) tokens.forEach((token) => add(token, type));
    else if (typeof tokens !== "string") add(tokens.content, tokens.type);
    else tokens.split("\n").forEach((part, at) => (at ? lines.push([[type, part]]) : lines[lines.length - 1].push([type, part])));
  };
  const grammar = Prism.languages[syntax.toLowerCase()];
  add(grammar ? Prism.tokenize(text, grammar) : text, "");
  return lines;
}

/** The tokens that each line's element shows. @type {WeakMap<Node, string>} */
const painted = new WeakMap();

/**
 * Shows a text with colors and line numbers. Only the changed lines are replaced.
 * @param {HTMLElement} target @param {string} text @param {string} syntax
 */
export function paint(target, text, syntax) {
  if (text.length > HIGHLIGHTED_MAX) return target.replaceChildren(text);
  const [lines, old] = [tokenize(text, syntax), [...target.childNodes]];
  const wanted = lines.map((line) => JSON.stringify(line));
  let [start, end, oldEnd] = [0, lines.length, old.length];
  while (start < end && painted.get(old[start]) === wanted[start]) start++;
  while (start < Math.min(end, oldEnd) && painted.get(old[oldEnd - 1]) === wanted[end - 1]) [end, oldEnd] = [end - 1, oldEnd - 1];
  old.slice(start, oldEnd).forEach((line) => line.remove());
  for (let at = start; at < end; at++) {
    const parts = lines[at].map(([type, part]) => (type ? h("span", { class: `token-${type}` }, part) : part));
    const line = h("span", { class: "line" }, parts, "\n");
    painted.set(line, wanted[at]);
    target.insertBefore(line, old[oldEnd] ?? null);
  }
}
