// A value as text, JSON, YAML and hex, and the difference between two texts.

import { kubernetes } from "./kubernetes.js";
import { decode, hex, visible } from "./text.js";

const TOKEN = /"(?:[^"\\]+|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
// Indentation makes the text grow with the square of the depth.
const DEPTH_MAX = 64;
// Larger changes are shown as one block.
const DIFFERENCE_CELLS_MAX = 4_000_000;
const CONTEXT_LINES = 3;

/** A number as it was written. JavaScript would round large ones. */
class Literal extends String {}

/** Parses valid JSON into maps, which keep the order of their keys. */
function parse(tokens, depth = 0) {
  const token = tokens.pop();
  if (depth > DEPTH_MAX) throw new Error("too deep");
  if (token[0] === '"') return JSON.parse(token);
  if (token !== "{" && token !== "[") return new Literal(token.replace(/\s/g, ""));
  const items = [];
  do items.push(parse(tokens, depth + 1));
  while (",:".includes(tokens.pop()));
  return token === "[" ? items : new Map(items.flatMap((item, at) => (at % 2 ? [] : [[item, items[at + 1]]])));
}

const isTree = (value) => (value instanceof Map ? value.size > 0 : Array.isArray(value) && value.length > 0);
const scalar = (value) => (value instanceof Literal || typeof value === "bigint" ? String(value) : JSON.stringify(value));
const indent = (text) => text.replaceAll("\n", "\n  ");

function json(value) {
  if (!isTree(value)) return scalar(value);
  const isList = Array.isArray(value);
  const items = isList ? value.map(json) : [...value].map(([key, item]) => `${scalar(key)}: ${json(item)}`);
  return `${isList ? "[" : "{"}${indent(`\n${items.join(",\n")}`)}\n${isList ? "]" : "}"}`;
}

function yaml(value) {
  const isWord = typeof value === "string" && /^[a-z/][\w./-]*$/i.test(value) && !/^(true|false|null|yes|no|on|off|y|n)$/i.test(value);
  if (!isTree(value)) return isWord ? value : scalar(value);
  if (Array.isArray(value)) return value.map((item) => `- ${indent(yaml(item))}`).join("\n");
  return [...value].map(([key, item]) => `${yaml(key)}:${isTree(item) ? indent(`\n${yaml(item)}`) : ` ${yaml(item)}`}`).join("\n");
}

function dump(bytes) {
  const line = (part, at) => `${(at * 16).toString(16).padStart(6, "0")}  ${[...part].map(hex).join(" ").padEnd(47)}  ${part.replace(/[^ -~]/g, ".")}`;
  return (bytes.match(/.{1,16}/gs) ?? []).map(line).join("\n");
}

async function structured(bytes, text) {
  if (bytes.startsWith("k8s\0")) {
    const object = await kubernetes(bytes.slice(4));
    return [["Kubernetes", () => yaml(object)], ["JSON", () => json(object)]];
  }
  JSON.parse(text);
  const tree = parse(text.match(TOKEN).reverse());
  return isTree(tree) ? [["JSON", () => json(tree)], ["YAML", () => yaml(tree)]] : [];
}

/** The formats that fit a value, the best first: pairs of a name and a function that returns the text. */
export async function formats(bytes) {
  const text = decode(bytes);
  const all = [...(await structured(bytes, text).catch(() => [])), ["Text", () => text], ["Hex", () => dump(bytes)]];
  return all.map(([name, print]) => [name, () => visible(print())]);
}

/** The lines of `after` and `before` by their longest common subsequence. */
function align(before, after) {
  const isSmall = before.length * after.length <= DIFFERENCE_CELLS_MAX;
  const common = isSmall ? [...before, ""].map(() => new Uint16Array(after.length + 1)) : [];
  for (let i = common.length - 2; i >= 0; i--) {
    for (let j = after.length - 1; j >= 0; j--) {
      common[i][j] = before[i] === after[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const lines = [];
  for (let i = 0, j = 0; i < before.length || j < after.length; ) {
    if (before[i] === after[j]) {
      lines.push([" ", before[i++]]);
      j++;
    } else if (i < before.length && (!isSmall || j === after.length || common[i + 1][j] >= common[i][j + 1])) lines.push(["-", before[i++]]);
    else lines.push(["+", after[j++]]);
  }
  return lines;
}

/** Pairs of a sign and a line: the changed lines with some context. */
export function difference(...texts) {
  const lines = align(...texts.map((text) => (text ? text.split("\n") : [])));
  const isShown = (at) => lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some(([sign]) => sign !== " ");
  return lines.flatMap((line, at) => (isShown(at) ? [line] : at === 0 || isShown(at - 1) ? [[" ", "…"]] : []));
}
