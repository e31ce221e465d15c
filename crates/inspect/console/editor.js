// The editor: a transparent text area over a highlighted copy of its text. It converts between
// bytes and text without a loss, and keeps drafts while the user visits other pages or signs in.

import { select } from "./dialog.js";
import { align } from "./difference.js";
import { fill, h } from "./dom.js";
import { detect, HIGHLIGHTED_MAX, paint, problem } from "./syntax.js";
import { asText, encode, escaped, unescaped, valueOf, visible } from "./text.js";

/** @type {Syntax[]} */
const SYNTAXES = ["Text", "JSON", "YAML", "Escaped bytes"];

/**
 * Unsaved texts by key, with the revision that each began from. Values may be secrets, so drafts
 * never reach the browser's storage.
 * @type {Map<Bytes, { text: string, syntax: Syntax, base?: KeyValue }>}
 */
export const drafts = new Map();
addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());

/**
 * A text area turns CRLF into LF. This gives kept lines their own ends back, and new lines the more common one.
 * @param {string} text @param {string} original
 */
function withLineEnds(text, original) {
  const ends = [...(original.match(/\r?\n/g) ?? [])];
  const common = ends.filter((end) => end === "\r\n").length * 2 > ends.length ? "\r\n" : "\n";
  if (ends.every((end) => end === common)) return text.replaceAll("\n", common);
  let at = 0;
  const parts = align(original.split(/\r?\n/), text.split("\n")).flatMap(({ value, added, removed }) => {
    const lines = removed ? [] : value.flatMap((line, nth) => [line, added ? common : (ends[at + nth] ?? common)]);
    if (!added) at += value.length;
    return lines;
  });
  return parts.slice(0, -1).join("");
}

/** @param {string} text @param {Syntax} syntax @returns {Content} */
function verdict(text, syntax) {
  if (text.length > HIGHLIGHTED_MAX) return "Too long to highlight. Save checks the syntax.";
  const error = problem(text, syntax);
  if (error) return h("span", { class: "critical" }, visible(error));
  if (syntax === "Escaped bytes") return "\\xNN is a byte, and \\\\ is a backslash";
  return syntax !== "Text" && h("span", { class: "good" }, `Valid ${syntax}`);
}

/** @param {Bytes} key @param {KeyValue} [current] Missing for a new key. */
export function editor(key, current) {
  const draft = drafts.get(key);
  const base = draft ? draft.base : current;
  const original = asText(valueOf(base));
  const initial = original?.replaceAll("\r\n", "\n") ?? escaped(valueOf(base), "\n");
  /** @type {HTMLTextAreaElement} */
  const area = h("textarea", { "aria-label": "New value", spellcheck: false, autocapitalize: "none", dir: "ltr" });
  const [copy, status, choice] = [h("pre", { "aria-hidden": true }), h("span"), select(SYNTAXES, { "aria-label": "Syntax" })];
  area.value = draft?.text ?? initial;
  choice.value = draft?.syntax ?? (original === undefined ? "Escaped bytes" : detect(key, initial));
  const syntax = () => SYNTAXES[choice.selectedIndex];
  let isDetected = syntax() === "Text";
  const update = () => {
    const text = area.value;
    if (isDetected) choice.value = detect(key, text);
    if (text === initial) drafts.delete(key);
    else drafts.set(key, { text, syntax: syntax(), base });
    copy.hidden = text.length > HIGHLIGHTED_MAX || visible(text) !== text;
    paint(copy, copy.hidden ? "" : text, syntax());
    fill(status, verdict(text, syntax()), original?.includes("\r\n") && " · CRLF", drafts.has(key) && h("strong", { class: "badge warning" }, "Unsaved"));
  };
  area.addEventListener("input", update);
  choice.addEventListener("change", () => {
    isDetected = false;
    update();
  });
  update();
  return {
    base,
    area,
    /** @type {Content} */
    surface: h("div", { class: "code" }, h("div", { class: "layers" }, copy, area)),
    /** @type {Content} */
    status: [choice, status],
    /** @returns {Bytes} */
    bytes: () => (syntax() === "Escaped bytes" ? unescaped(area.value) : encode(withLineEnds(area.value, original ?? ""))),
    problem: () => problem(area.value, syntax()),
  };
}
