// Shows the difference between two values. jsdiff aligns the lines.

import { h, note } from "./dom.js";
import { formats } from "./formats.js";
import { asText, count, escaped, visible } from "./text.js";

/** With more changed lines than this, one block replaces the other. */
const EDITS_MAX = 2000;
const CONTEXT_LINES = 3;
const CONTEXT_CHARACTERS = 200;
const BLOCK_LINES_MAX = 300;
const LINE_CHARACTERS_MAX = 2000;

/**
 * Runs of kept, removed and added lines.
 * @param {string[]} before @param {string[]} after
 * @returns {{ value: string[], added?: boolean, removed?: boolean }[]}
 */
export const align = (before, after) =>
  Diff.diffArrays(before, after, { maxEditLength: EDITS_MAX }) ?? [{ value: before, removed: true }, { value: after, added: true }];

/** @param {string} text @param {number} length */
const clip = (text, length) => visible(text.slice(0, length)) + (text.length > length ? `… (${count(text.length - length, "more character")})` : "");

/** A line with a mark on the part in which it differs from another. @param {string} line @param {string} other */
function marked(line, other) {
  const [own, others] = [[...line], [...other]];
  const shorter = Math.min(own.length, others.length);
  let [start, tail] = [0, 0];
  while (start < shorter && own[start] === others[start]) start++;
  while (start + tail < shorter && own.at(-1 - tail) === others.at(-1 - tail)) tail++;
  const [from, end] = [Math.max(0, start - CONTEXT_CHARACTERS), own.length - tail];
  const [head, middle, rest] = [own.slice(from, start), own.slice(start, end), own.slice(end)].map((part) => part.join(""));
  return [from > 0 && "…", visible(head), h("mark", {}, clip(middle, LINE_CHARACTERS_MAX)), clip(rest, CONTEXT_CHARACTERS)];
}

/** @param {number} lines @param {string} kind */
const omitted = (lines, kind) => lines > 0 && h("span", { class: "muted" }, `  … ${count(lines, `${kind} line`)}\n`);

/** @param {string[]} lines @returns {Content} */
function context(lines) {
  const shown = (/** @type {string} */ line) => `  ${clip(line, CONTEXT_CHARACTERS)}\n`;
  const hidden = lines.length - 2 * CONTEXT_LINES;
  if (hidden < 2) return lines.map(shown);
  return [lines.slice(0, CONTEXT_LINES).map(shown), omitted(hidden, "unchanged"), lines.slice(-CONTEXT_LINES).map(shown)];
}

/** @param {string[]} texts The old text and the new one. @returns {Content} */
function ofTexts(texts) {
  // Carriage returns are shown only where line ends differ.
  const lineEnd = texts.some((text) => /(?<!\r)\n/.test(text)) ? "\n" : "\r\n";
  const [before, after] = texts.map((text) => (text ? text.split(lineEnd) : []));
  const blocks = align(before, after).map(({ value, added, removed }, at, runs) => {
    if (!added && !removed) return context(value);
    const partner = runs[added ? at - 1 : at + 1];
    const others = partner?.added || partner?.removed ? partner.value : [];
    const lines = value.slice(0, BLOCK_LINES_MAX).map((line, nth) => {
      const content = nth < others.length ? marked(line, others[nth]) : clip(line, LINE_CHARACTERS_MAX);
      return h(added ? "ins" : "del", {}, added ? "+ " : "- ", content, "\n");
    });
    return [lines, omitted(value.length - lines.length, added ? "more added" : "more removed")];
  });
  return h("pre", { tabindex: 0 }, blocks);
}

/** The difference between the stored bytes. @param {Bytes} before @param {Bytes} after @returns {Content} */
export function exactDifference(before, after) {
  if (before === after) return note(after ? "The value is unchanged." : "The value is empty.");
  const texts = [asText(before), asText(after)];
  return ofTexts(texts.every((text) => text !== undefined) ? texts : [before, after].map((bytes) => escaped(bytes, "\n")));
}

/** The difference between the formatted values, if both are JSON or Kubernetes objects. @param {Bytes} before @param {Bytes} after */
export async function readableDifference(before, after) {
  const [old, now] = await Promise.all(
    [before, after].map(async (bytes) => {
      const [best] = await formats(bytes);
      return best.syntax || !bytes ? best.print() : undefined;
    }),
  );
  return old === undefined || now === undefined || old === now ? exactDifference(before, after) : ofTexts([old, now]);
}
