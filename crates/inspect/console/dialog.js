// Modal dialogs and their form fields.

import { messageOf } from "./api.js";
import { button, fill, h, reload } from "./dom.js";
import { visible } from "./text.js";

/** @typedef {{ title: string, action: string, isDangerous?: boolean, isWide?: boolean }} Question */

/** @param {string} title @param {Content} content @returns {HTMLDialogElement} */
function open(title, content) {
  const dialog = h("dialog", { "aria-label": title }, h("h2", {}, title), content);
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/**
 * Shows a form, and returns whether the user has submitted it. If `run` fails, the form stays open
 * with the error. The action never has the focus at first.
 * @param {Question} question @param {Content} content @param {() => unknown} [run]
 * @returns {Promise<boolean>}
 */
export function ask({ title, action, isDangerous, isWide }, content, run) {
  const failure = h("p", { role: "alert", class: "critical" });
  const cancel = button("Cancel", () => dialog.close());
  const accept = h("button", { type: "submit", class: isDangerous ? "danger" : undefined }, action);
  const submit = async () => {
    // A request that was sent can't be cancelled.
    accept.disabled = cancel.disabled = true;
    try {
      await run?.();
      dialog.close("yes");
    } catch (error) {
      fill(failure, visible(messageOf(error)));
      accept.disabled = cancel.disabled = false;
    }
  };
  const dialog = open(title, h("form", { submit }, content, failure, h("div", { class: "row end" }, cancel, accept)));
  dialog.classList.toggle("wide", Boolean(isWide));
  dialog.addEventListener("cancel", (event) => cancel.disabled && event.preventDefault());
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes")));
}

/** Like `ask`, and then shows the changed page. @type {(...form: Parameters<typeof ask>) => Promise<void>} */
export const change = async (...form) => {
  if (await ask(...form)) reload();
};

/**
 * Runs a long task, which reports its progress and which the user can stop.
 * @template T
 * @param {string} title @param {(show: (progress: string) => void, signal: AbortSignal) => Promise<T>} task
 */
export async function withProgress(title, task) {
  const [status, running] = [h("p", { role: "status" }, "Starting…"), new AbortController()];
  const dialog = open(title, [status, button("Stop", () => dialog.close())]);
  dialog.addEventListener("close", () => running.abort());
  return task((progress) => fill(status, progress), running.signal).finally(() => dialog.close());
}

/** @returns {HTMLInputElement} */
export const input = (attributes = {}) => h("input", { autocapitalize: "none", autocomplete: "off", spellcheck: false, ...attributes });

/** A field for a positive integer. `type="number"` would silently drop a unit, and turn "1h" into 1. */
export const integer = (attributes = {}) => input({ inputmode: "numeric", pattern: "[1-9][0-9]*", title: "A whole number above 0, without a unit", ...attributes });

/** @param {string[]} values @returns {HTMLSelectElement} */
export const select = (values, attributes = {}) => h("select", attributes, values.map((value) => h("option", { value }, visible(value))));

/** @param {Content} label @param {HTMLInputElement | HTMLSelectElement} control @returns {HTMLElement} */
export const field = (label, control) =>
  control.type === "checkbox" ? h("label", { class: "check" }, control, h("span", {}, label)) : h("label", {}, label, control);

/** A button that lets the user choose a file. @param {string} label @param {(file: File) => unknown} use */
export function fileButton(label, use) {
  const change = () => {
    const file = chooser.files?.[0];
    chooser.value = "";
    return file && use(file);
  };
  const chooser = input({ type: "file", change });
  return button(label, () => chooser.click());
}
