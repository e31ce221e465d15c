// Decodes the protobuf encoding of Kubernetes objects. Fields that kubernetes.txt lacks are shown by
// number.
// @ts-nocheck

import { decode, isPlain } from "./text.js";

let messages;

async function load() {
  const lines = (await (await fetch("kubernetes.txt")).text()).split("\n").map((line) => line.split(" "));
  const byNumber = (fields) => new Map(fields.map((field) => field.split(":")).map(([number, ...rest]) => [Number(number), rest]));
  return new Map(lines.map(([name, ...fields]) => [name, byNumber(fields)]));
}

/** Yields the number of each field with its integer or its bytes. */
function* fields(bytes) {
  let at = 0;
  const varint = () => {
    for (let value = 0n, shift = 0n; shift < 70n && at < bytes.length; shift += 7n) {
      const byte = bytes.charCodeAt(at++);
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return value;
    }
    throw new Error("not protobuf");
  };
  while (at < bytes.length) {
    const [tag, value] = [Number(varint()), varint()];
    if (tag % 8 === 0) yield [tag >> 3, BigInt.asIntN(64, value)];
    else if (tag % 8 === 2 && at + Number(value) <= bytes.length) yield [tag >> 3, bytes.slice(at, (at += Number(value)))];
    else throw new Error("not protobuf");
  }
}

const numbered = (bytes = "") => Object.fromEntries(fields(bytes));
const time = ({ 1: secs, 2: nanos = 0n }) => (secs ? new Date(Number(secs * 1000n + nanos / 1_000_000n)).toISOString() : null);
const text = ({ 1: bytes = "" }) => decode(bytes);
// Messages that are single values in Kubernetes' JSON.
const SCALARS = {
  "meta.v1.Time": time,
  "meta.v1.MicroTime": time,
  "meta.v1.FieldsV1": text,
  "api.resource.Quantity": text,
  "util.intstr.IntOrString": (it) => (it[1] ? decode(it[3] ?? "") : (it[2] ?? 0n)),
};

/** `type` may be relative to the package of the message `parent`. */
function value(raw, type, parent) {
  if (typeof raw === "bigint") return type === "bool" ? raw !== 0n : raw;
  if (type === "string" || (!type && isPlain(raw))) return decode(raw);
  if (type === "bytes" || !type) return btoa(raw);
  const full = type.includes(".") ? type : parent.replace(/\w+$/, type);
  return SCALARS[full] ? SCALARS[full](numbered(raw)) : message(raw, full);
}

function message(bytes, name) {
  const object = new Map();
  const entry = (field, empty) => object.get(field) ?? object.set(field, empty).get(field);
  for (const [number, raw] of fields(bytes)) {
    const [field, type, label] = messages.get(name)?.get(number) ?? [`field${number}`, "", "list"];
    if (label === "map") entry(field, new Map()).set(text(numbered(raw)), value(numbered(raw)[2] ?? "", type, name));
    else if (label === "list") entry(field, []).push(value(raw, type, name));
    else if (raw !== "" || type !== "string") object.set(field, value(raw, type, name));
  }
  return object;
}

/** The object in an envelope (`runtime.Unknown`), as nested maps. */
export async function kubernetes(envelope) {
  messages ??= await load();
  const { 1: meta, 2: raw } = numbered(envelope);
  const { 1: apiVersion, 2: kind } = numbered(meta);
  const [version, group = "core"] = apiVersion.split("/").reverse();
  const name = `${group.split(".")[0]}.${version}.${kind}`;
  const object = message(raw, messages.has(name) ? name : "meta.v1.PartialObjectMetadata");
  return new Map([["apiVersion", decode(apiVersion)], ["kind", decode(kind)], ...object]);
}
