// The tree of keys beside the value. It loads one level at a time, and outlives the pages.

import { call, isDenied } from "./api.js";
import { field, input } from "./dialog.js";
import { button, data, fill, h, link, note, reload } from "./dom.js";
import { readableRoots } from "./permissions.js";
import { search } from "./search.js";
import { count, escaped, size, unescaped } from "./text.js";

/** Deeper levels open only on a click. */
const REVEALED_LEVELS_MAX = 20;
/** An older level is loaded again with the next page, unless the user has extended it. */
const LEVEL_AGE_MAX_MS = 10_000;

/** @typedef {import("./permissions.js").Root & { entry?: BrowseEntry }} TreeNode */
/** @typedef {{ nodes: TreeNode[], next?: Base64, expires: number }} Level */

/** @param {BrowseEntry} entry */
export const sizeOf = ({ bytes, is_estimate }) => (is_estimate ? (bytes ? `≈ ${size(Number(bytes))}` : "") : size(Number(bytes ?? 0)));

export class Tree {
  /** @type {Map<Bytes, Level>} */
  #levels = new Map();
  /** @type {Set<Bytes>} */
  #expanded = new Set();
  /** The parts of the store that the user may read. */
  #roots = [{ key: "", isFolder: true }];
  #selected = { key: "", isFolder: true };
  #draws = 0;
  #list = h("div", { class: "tree" });
  #folder = h("span");
  #searchAgain = () => {};

  /** @param {Session} session */
  constructor(session) {
    this.session = session;
    const results = h("div", { class: "tree", hidden: "" });
    /** @type {HTMLElement} */
    this.element = h("nav", { class: "sidebar", "aria-label": "Key tree" }, this.#searchForm(results), this.#list, results);
  }

  /** Drops the loaded levels and matches, after a change. */
  invalidate() {
    this.#searchAgain();
    this.#levels = new Map();
  }

  /** Opens the folders down to a key or a folder, and marks it. @param {Bytes} key @param {boolean} isFolder */
  async reveal(key, isFolder) {
    this.#selected = { key, isFolder };
    fill(this.#folder, data(this.#scope())).closest("label").hidden = !this.#scope();
    const slashes = [...key.matchAll(/\//g)].slice(0, REVEALED_LEVELS_MAX);
    for (const { index } of slashes) this.#expanded.add(key.slice(0, index + 1));
    const draw = ++this.#draws;
    const content = await this.#branch("", 0);
    if (draw !== this.#draws) return;
    const marked = fill(this.#list, content).querySelector("[aria-current]");
    const offset = marked ? marked.offsetTop - this.#list.scrollTop : 0;
    if (offset < 0 || offset > this.#list.clientHeight - 20) this.#list.scrollTop += offset - this.#list.clientHeight / 2;
  }

  #scope() {
    const { key, isFolder } = this.#selected;
    return isFolder ? key : key.slice(0, key.lastIndexOf("/") + 1);
  }

  /** @param {HTMLElement} results */
  #searchForm(results) {
    const text = input({ type: "search", "aria-label": "Search key names", placeholder: "Search key names" });
    const narrows = input({ type: "checkbox" });
    let running = new AbortController();
    const submit = () => {
      running.abort();
      running = new AbortController();
      const roots = narrows.checked && this.#scope() ? [{ key: this.#scope(), isFolder: true }] : this.#roots;
      [results.hidden, this.#list.hidden] = [!text.value, Boolean(text.value)];
      fill(results, text.value && search(unescaped(text.value), roots, running.signal));
    };
    this.#searchAgain = () => results.hidden || submit();
    text.addEventListener("input", () => text.value || submit());
    narrows.addEventListener("change", submit);
    return h("form", { role: "search", submit }, text, button("Refresh", reload), field(["Only in ", this.#folder], narrows));
  }

  /** @param {Bytes} prefix @param {Base64} [from] @returns {Promise<Level>} */
  async #load(prefix, from) {
    const expires = Date.now() + LEVEL_AGE_MAX_MS;
    try {
      const { entries = [], next } = await call("Browse", { prefix: btoa(prefix), from });
      return { nodes: entries.map((entry) => ({ key: atob(entry.key), isFolder: Boolean(entry.count), entry })), next, expires };
    } catch (error) {
      if (prefix !== "" || !isDenied(error)) throw error;
      this.#roots = await readableRoots(this.session);
      return { nodes: this.#roots, expires };
    }
  }

  /** @param {Bytes} prefix @param {number} depth @returns {Promise<Content>} */
  async #branch(prefix, depth) {
    const levels = this.#levels;
    const known = levels.get(prefix);
    const level = known && known.expires > Date.now() ? known : await this.#load(prefix);
    // A level with a single folder offers no choice.
    if (!known && level.nodes.length === 1 && depth < REVEALED_LEVELS_MAX) this.#expanded.add(level.nodes[0].key);
    levels.set(prefix, level);
    if (level.nodes.length === 0) return note("No keys.");
    const items = (/** @type {TreeNode[]} */ nodes) => Promise.all(nodes.map((node) => this.#item(node, prefix, depth)));
    const list = h("ul", {}, await items(level.nodes));
    const more = button("More keys", async () => {
      more.disabled = true;
      const { nodes, next } = await this.#load(prefix, level.next).finally(() => (more.disabled = false));
      Object.assign(level, { nodes: [...level.nodes, ...nodes], next, expires: Infinity });
      more.hidden = !next;
      list.append(...(await items(nodes)));
    });
    return [list, level.next && more];
  }

  /** @param {TreeNode} node @param {Bytes} parent @param {number} depth @returns {Promise<HTMLElement>} */
  async #item({ key, isFolder, isCut, entry }, parent, depth) {
    const figures = entry && [isFolder && count(entry.count, "key"), sizeOf(entry)].filter(Boolean).join(" · ");
    const label = link(isFolder ? "keys" : "key", key, [data(key.slice(parent.lastIndexOf("/") + 1) || key), h("small", {}, figures)]);
    label.title = escaped(key);
    if (key === this.#selected.key && isFolder === this.#selected.isFolder) label.setAttribute("aria-current", "page");
    if (!isFolder) return h("li", {}, h("div", { class: "node leaf" }, label), isCut && note("More keys follow: list a prefix to see them."));
    const children = h("div", { class: "children" });
    const draw = async () => {
      const content = this.#expanded.has(key) && (await this.#branch(key, depth + 1));
      toggle.setAttribute("aria-expanded", this.#expanded.has(key));
      fill(children, this.#expanded.has(key) && content);
    };
    const click = () => {
      if (!this.#expanded.delete(key)) this.#expanded.add(key);
      return draw();
    };
    const toggle = h("button", { type: "button", "aria-label": `Folder ${escaped(key)}`, click });
    await draw();
    return h("li", {}, h("div", { class: "node" }, toggle, label), children);
  }
}
