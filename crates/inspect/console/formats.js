// A value as text, JSON, YAML and hex.
// @ts-nocheck

import { kubernetes } from "./kubernetes.js";
import { asText, decode, hex, visible } from "./text.js";

const TOKEN = /"(?:[^"\\]+|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
// Indentation makes the text grow with the square of the depth.
const DEPTH_MAX = 64;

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

async function structured(bytes) {
  if (bytes.startsWith("k8s\0")) {
    const object = await kubernetes(bytes.slice(4));
    return [["Kubernetes", () => yaml(object), "YAML"], ["JSON", () => json(object), "JSON"]];
  }
  if (!/^\s*[{[]/.test(bytes)) return [];
  const text = decode(bytes);
  JSON.parse(text);
  const tree = parse(text.match(TOKEN).reverse());
  return isTree(tree) ? [["JSON", () => json(tree), "JSON"], ["YAML", () => yaml(tree), "YAML"]] : [];
}

/**
 * `print` may stop once it has `wanted` characters. Only structured formats have a syntax.
 * @typedef {{ name: string, print: (wanted?: number) => string, syntax?: Syntax }} Format
 */

/** The formats that fit a value, the best first. @param {Bytes} bytes @returns {Promise<Format[]>} */
export async function formats(bytes) {
  // A character takes up to three bytes, and a byte takes more than four characters in a dump.
  const text = ["Text", (wanted) => decode(bytes.slice(0, wanted * 3)).replaceAll("\r\n", "\n")];
  const raw = ["Hex", (wanted) => dump(bytes.slice(0, wanted / 4))];
  const all = [...(await structured(bytes).catch(() => [])), ...(asText(bytes) === undefined ? [raw, text] : [text, raw])];
  return all.map(([name, print, syntax]) => ({ name, syntax, print: (wanted = Infinity) => visible(print(wanted)) }));
}
