// Repeats a call while its page is open.

import { ANSWER_TIMEOUT_MS, call, messageOf } from "./api.js";
import { fill, h } from "./dom.js";
import { visible } from "./text.js";

/**
 * Repeats a call until the page is left. While it fails, `status` says that the page is out of date.
 * @template {string} M
 * @param {[M, object?]} request @param {number} pause @param {AbortSignal} signal
 * @param {HTMLElement} status @param {(response: Responses[M]) => void} show
 * @param {() => void} [outdated] removes what the last answer has claimed
 */
export async function poll([method, request], pause, signal, status, show, outdated) {
  while (!signal.aborted) {
    const late = AbortSignal.timeout(Math.max(ANSWER_TIMEOUT_MS, pause));
    try {
      show(await call(method, request, AbortSignal.any([signal, late])));
    } catch (error) {
      if (signal.aborted) return;
      const why = late.aborted ? "The member doesn't answer." : visible(messageOf(error));
      fill(status, h("p", { class: "critical" }, `Out of date: ${why}`));
      outdated?.();
    }
    await new Promise((resolve) => setTimeout(resolve, pause));
  }
}
