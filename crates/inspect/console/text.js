// Keys and values are bytes, held here as strings with one character for each byte (as `atob`
// returns them). These functions turn them into text that is safe to show, copy and download.
// @ts-nocheck

// One valid UTF-8 sequence, or else one byte above ASCII.
const SEQUENCE = /[\xc2-\xdf][\x80-\xbf]|(?:\xe0[\xa0-\xbf]|[\xe1-\xec\xee\xef][\x80-\xbf]|\xed[\x80-\x9f])[\x80-\xbf]|(?:\xf0[\x90-\xbf]|[\xf1-\xf3][\x80-\xbf]|\xf4[\x80-\x8f])[\x80-\xbf]{2}|[\x80-\xff]/g;
// Control characters, direction marks and other invisible ones.
const HIDDEN = /[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu;
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });
const strictDecoder = new TextDecoder("utf-8", { ignoreBOM: true, fatal: true });
// Characters that a text area would drop, change, or use to reorder the text.
const UNEDITABLE = /[^\P{Cc}\r\n\t]|\r(?!\n)|[\u2028-\u202e\u2066-\u2069]/u;

export function toArray(bytes) {
  const array = new Uint8Array(bytes.length);
  for (let at = 0; at < bytes.length; at++) array[at] = bytes.charCodeAt(at);
  return array;
}

/** The text that the bytes encode, unless they need escapes in the editor. @param {Bytes} bytes */
export function asText(bytes) {
  try {
    const text = strictDecoder.decode(toArray(bytes));
    return UNEDITABLE.test(text) ? undefined : text;
  } catch {
    return undefined;
  }
}

/** @param {KeyValue} [change] */
export const valueOf = (change) => atob(change?.value ?? "");
/** @param {Uint8Array} array */
export const fromArray = (array) => Array.from(array, (byte) => String.fromCharCode(byte)).join("");
export const encode = (text) => fromArray(new TextEncoder().encode(text));
export const hex = (byte) => byte.charCodeAt(0).toString(16).padStart(2, "0");
const escapeAll = (bytes) => bytes.replace(/./gs, (byte) => `\\x${hex(byte)}`);

/** Decodes UTF-8. Invalid bytes become escapes. */
export const decode = (bytes) => bytes.replace(SEQUENCE, (one) => (one.length > 1 ? decoder.decode(toArray(one)) : `\\x${hex(one)}`));

/** Escapes invisible characters, except for those in `kept`. */
export const visible = (text, kept = "\n\t") => text.replace(HIDDEN, (one) => (kept.includes(one) ? one : escapeAll(encode(one))));

/** Text from which `unescaped` restores the exact bytes. */
export const escaped = (bytes, kept = "") => visible(decode(bytes.replaceAll("\\", "\\\\")), kept);

export const unescaped = (text) =>
  encode(text).replace(/\\(?:\\|x([0-9a-fA-F]{2}))/g, (_, code) => (code ? String.fromCharCode(parseInt(code, 16)) : "\\"));

/** Whether the bytes are text that needs no escapes. */
export const isPlain = (bytes) => encode(visible(decode(bytes))) === bytes;

/** The key and the range end that select a prefix, for a request. */
export function rangeOf(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  const end = stem ? stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1) : "\0";
  return { key: btoa(prefix || "\0"), range_end: btoa(end) };
}

/** One word for bash or zsh, in printable ASCII. */
function quoted(bytes) {
  return /^[ -&(-~]*$/.test(bytes) ? `'${bytes}'` : `$'${bytes.replace(/[^ -~]|['\\!]/g, escapeAll)}'`;
}

/** The etcdctl command that reads a key, or writes it if there is a value. */
export function command(key, value) {
  if (key.includes("\0")) throw new Error("A command line can't contain a key with a zero byte.");
  if (value === undefined) return `etcdctl get -- ${quoted(key)}`;
  // Linux limits an argument to 128 KiB.
  if (value.includes("\0") || value.length > 100_000) return `printf %s ${btoa(value)} | base64 -d | etcdctl put -- ${quoted(key)}`;
  return `etcdctl put -- ${quoted(key)} ${quoted(value)}`;
}

/** CSV in which no cell is a formula for a spreadsheet. */
export function csv(rows) {
  const cell = (value) => `"${String(value).replace(/^(?=\s*[=+\-@＝＋－＠])/, "'").replaceAll('"', '""')}"`;
  return `\ufeff${rows.map((row) => `${row.map(cell).join(",")}\r\n`).join("")}`;
}

export const number = (value = 0) => Number(value).toLocaleString("en", { maximumFractionDigits: 1 });
export const count = (value, noun) => `${number(value)} ${noun}${Number(value) === 1 ? "" : "s"}`;
export const id = (value) => BigInt(value).toString(16);

export function size(bytes = 0) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, bytes)) / 3));
  return `${number(bytes / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}
