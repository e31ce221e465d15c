// Builds elements. Strings always become text nodes, never markup.
// @ts-nocheck

import { encode, escaped, visible } from "./text.js";

const PAGE_ROWS = 50;
const TOAST_MS = 5000;

/** Confirms an action for a few seconds. */
export function toast(text) {
  const message = h("p", {}, text);
  fill(document.getElementById("toast"), message);
  setTimeout(() => message.remove(), TOAST_MS);
}

/** Shows an error above the page, or clears it. */
export function report(error) {
  if (error?.name === "AbortError") return;
  document.getElementById("notice").textContent = error ? visible(error.message) : "";
}

/** An element. Functions among the attributes are event handlers, whose errors are reported. */
export function h(tag, attributes = {}, ...children) {
  const isSvg = tag === "svg" || tag === "polyline";
  const element = isSvg ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") element.addEventListener(name, (event) => handle(event, value).catch(report));
    else if (value !== undefined) element.setAttribute(name, value);
  }
  return fill(element, children);
}

async function handle(event, handler) {
  event.preventDefault();
  if (event.type !== "toggle") report();
  await handler(event);
}

/** Replaces the children, and keeps the scroll positions of tables. Lists are flattened, and `false` and `undefined` are left out. */
export function fill(element, ...children) {
  // A call with too many arguments overflows the stack.
  const fragment = new DocumentFragment();
  for (const child of children.flat(Infinity)) if (child !== false && child !== undefined) fragment.append(child);
  const tables = () => [...element.querySelectorAll(".scroll")];
  const positions = tables().map((it) => it.scrollLeft);
  element.replaceChildren(fragment);
  if (positions.some(Boolean)) tables().forEach((it, at) => (it.scrollLeft = positions[at] ?? 0));
  return element;
}

export const card = (title, ...children) => h("section", {}, h("h2", {}, title), children);
export const note = (...children) => h("p", { class: "muted" }, children);
export const warning = (text) => h("p", { class: "banner warning" }, visible(text));
export const row = (...children) => h("div", { class: "row" }, children);
export const button = (label, click, kind = "") => h("button", { type: "button", class: kind || undefined, click }, label);
export const submit = (label) => h("button", { type: "submit" }, label);
export const block = (...children) => h("pre", { tabindex: 0 }, children);
export const tableRow = (cells) => h("tr", {}, cells.map((cell) => h("td", {}, cell)));

/** Users' bytes, isolated from the direction of the surrounding text. */
export const data = (bytes) => h("bdi", { dir: "ltr" }, escaped(bytes));
export const name = (text = "") => data(encode(text));

/** The address of a page with a key, a prefix or an ID. */
export const address = (page, bytes = "") => `#${page}/${encodeURIComponent(escaped(bytes)).replaceAll("%2F", "/")}`;
export const link = (page, bytes, label = data(bytes)) => h("a", { href: address(page, bytes) }, label);

export function table(headings, rows) {
  const head = h("thead", {}, h("tr", {}, headings.map((heading) => h("th", { scope: "col" }, heading))));
  return h("div", { class: "scroll", tabindex: 0 }, h("table", {}, head, h("tbody", {}, rows.map(tableRow))));
}

/** Links to a page for each prefix of a key. */
export function crumbs(page, key) {
  const parts = [...key.matchAll(/[^/]*\//g)].slice(0, 20);
  const links = parts.map((part) => link(page, key.slice(0, part.index) + part[0], data(part[0])));
  return h("nav", { class: "crumbs", "aria-label": "Path" }, link(page, "", "All keys"), links.map((one) => [" › ", one]));
}

/** Appends pages to `parent`, and returns the button for the next. `load` returns elements, and whether more follow. */
export async function paged(parent, load) {
  let isLoading = false;
  const next = async () => {
    if (isLoading) return;
    isLoading = true;
    const [elements, hasMore] = await load().finally(() => (isLoading = false));
    parent.append(...elements);
    more.hidden = !hasMore;
  };
  const more = button("Show more", next);
  await next();
  return more;
}

/** A table that loads the cells of its items page by page. */
export async function pagedTable(headings, items, cells) {
  const view = table(headings, []);
  let shown = 0;
  const more = await paged(view.querySelector("tbody"), async () => {
    const rows = await Promise.all(items.slice(shown, shown + PAGE_ROWS).map(cells));
    shown += rows.length;
    return [rows.map(tableRow), shown < items.length];
  });
  return items.length ? [view, more] : note("None.");
}

export function download(file, content) {
  const url = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  h("a", { href: url, download: file }).click();
  URL.revokeObjectURL(url);
}

/** Shows the current page again. */
export const reload = () => dispatchEvent(new Event("hashchange"));
