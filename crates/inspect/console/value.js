// The panel with a key's value: a tab for the editor and for each format, and the actions.

import { change, fileButton } from "./dialog.js";
import { block, button, download, fill, h, note, toast } from "./dom.js";
import { drafts, editor } from "./editor.js";
import { formats } from "./formats.js";
import { detect, HIGHLIGHTED_MAX, paint } from "./syntax.js";
import { asText, command, size, toArray, valueOf } from "./text.js";
import { isKubernetes, remove, save, upload } from "./writes.js";

/** @param {Content[]} content */
const bar = (...content) => h("div", { class: "bar" }, content);

/**
 * A read-only view, which opens shortened.
 * @param {import("./formats.js").Format} format @param {Bytes} key @param {Bytes} value @returns {Content}
 */
function viewTab({ name, print, syntax }, key, value) {
  syntax ??= name === "Text" ? detect(key, value) : "Text";
  const [shown, start] = [h("pre"), print(HIGHLIGHTED_MAX + 1)];
  paint(shown, start.slice(0, HIGHLIGHTED_MAX), syntax);
  const showAll = () => {
    paint(shown, print(), syntax);
    shortened.remove();
  };
  const shortened = bar(`Shortened. The value has ${size(value.length)}.`, button("Show all", showAll));
  return [h("div", { class: "code", tabindex: 0 }, shown), start.length > HIGHLIGHTED_MAX && shortened];
}

/** @param {Bytes} key @param {KeyValue} [current] @returns {Content} */
function editTab(key, current) {
  const { base, area, surface, status, bytes, problem } = editor(key, current);
  const accept = h("button", { type: "submit", title: "Ctrl+S" }, "Save");
  const submit = async () => {
    // Text that is typed before the review opens would be lost.
    accept.disabled = area.readOnly = true;
    await save(key, base, bytes(), problem()).finally(() => (accept.disabled = area.readOnly = false));
  };
  const discard = () => change({ title: "Discard your changes?", action: "Discard", isDangerous: true }, [], () => drafts.delete(key));
  /** @type {HTMLFormElement} */
  const form = h("form", { submit, class: "fills" }, surface, bar(status, h("div", { class: "row end" }, button("Discard…", discard), accept)));
  form.addEventListener("keydown", (event) => {
    if (event.key !== "s" || !(event.ctrlKey || event.metaKey)) return;
    event.preventDefault();
    accept.click();
  });
  return form;
}

/** @param {Bytes} key @param {Bytes} value @param {HTMLElement} fallback Shows a command that can't be copied. */
function readActions(key, value, fallback) {
  /** @param {string} line */
  const copy = async (line) => {
    // Without HTTPS there is no clipboard.
    if (!navigator.clipboard) return getSelection()?.selectAllChildren(fill(fallback, block(line)));
    await navigator.clipboard.writeText(line);
    toast("Copied.");
  };
  return [
    button("Copy etcdctl get", () => copy(command(key, undefined))),
    button("Copy etcdctl put", () => copy(command(key, value))),
    button("Download", () => download("value.bin", toArray(value))),
  ];
}

/** @param {Bytes} key @param {KeyValue | undefined} current @param {Session} session @returns {Promise<Content>} */
export async function valuePanel(key, current, { console_writes: writes }) {
  const value = valueOf(current);
  const isEditable = writes && !isKubernetes(value);
  const views = (current ? await formats(value) : []).map((format) => ({ label: format.name, build: () => viewTab(format, key, value) }));
  if (isEditable) views.unshift({ label: "Edit", build: () => editTab(key, current) });
  if (views.length === 0) return false;
  const [body, copied] = [h("div", { class: "fills" }), h("div")];
  /** @type {Content[]} */
  const built = [];
  const open = (/** @type {number} */ chosen) => {
    fill(body, (built[chosen] ??= h("div", { class: "fills" }, views[chosen].build())));
    tabs.forEach((tab, at) => tab.setAttribute("aria-pressed", at === chosen));
  };
  const tabs = views.map(({ label }, at) => button(label, () => open(at)));
  const suitsEditor = drafts.has(key) || (value.length <= HIGHLIGHTED_MAX && asText(value) !== undefined);
  open(isEditable && !suitsEditor ? 1 : 0);
  const actions = [
    current && readActions(key, value, copied),
    isEditable && fileButton("Upload…", (file) => upload(key, current, file)),
    writes && current && button("Delete…", () => remove(key, current), "danger"),
  ];
  const top = bar(h("div", { class: "tabs" }, tabs), h("div", { class: "row end quiet" }, actions));
  const readOnly = writes && !isEditable && bar(note("Kubernetes objects are read-only here. Change this one with kubectl."));
  return h("section", { class: "value", "aria-label": "Value" }, top, copied, body, readOnly);
}
