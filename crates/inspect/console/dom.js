// Builds elements. Strings always become text nodes, never markup.

import { needsSignIn } from "./api.js";
import { encode, escaped, visible } from "./text.js";

/** Shows an error above the page, or clears it. */
export function report(error) {
  if (error?.name === "AbortError") return;
  const advice = error && needsSignIn(error) ? " Reload the page to sign in again." : "";
  document.getElementById("notice").textContent = error ? visible(error.message) + advice : "";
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

/** Replaces the children. Lists are flattened, and `false` and `undefined` are left out. */
export function fill(element, ...children) {
  element.replaceChildren(...children.flat(Infinity).filter((child) => child !== false && child !== undefined));
  return element;
}

export const card = (title, ...children) => h("section", {}, h("h2", {}, title), children);
export const note = (...children) => h("p", { class: "muted" }, children);
export const row = (...children) => h("div", { class: "row" }, children);
export const button = (label, click) => h("button", { type: "button", click }, label);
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

/** Asks a question. The safe answer has the focus. */
export function confirmed(question, action) {
  return new Promise((resolve) => {
    const answers = row(button("Cancel", () => dialog.close()), button(action, () => dialog.close("yes")));
    const dialog = h("dialog", { "aria-label": action }, h("p", {}, question), answers);
    dialog.addEventListener("close", () => {
      dialog.remove();
      resolve(dialog.returnValue === "yes");
    });
    document.body.append(dialog);
    dialog.showModal();
  });
}

export function download(file, content) {
  const url = URL.createObjectURL(new Blob([content], { type: "application/octet-stream" }));
  h("a", { href: url, download: file }).click();
  URL.revokeObjectURL(url);
}

/** Shows the current page again. */
export const reload = () => dispatchEvent(new Event("hashchange"));
