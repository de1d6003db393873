// @ts-check
// Shows the form of an action in a dialog. Without this module, the same form is a page.

import { element, fragment, leave } from "./live.js";

const SLOW_MS = 5000;
const dialog = element("dialog", "");
/** @type {AbortController | undefined} */
let pending;
/** @type {Element | null} */
let opener = null;
let describeTimer = 0;

dialog.addEventListener("close", () => {
  // The event comes later than the closing, so the next dialog may be open already.
  if (dialog.open) return;
  dialog.remove();
  if (opener instanceof HTMLElement && opener.isConnected) opener.focus();
  else document.getElementById("heading")?.focus();
});
dialog.addEventListener("cancel", () => pending?.abort());

/**
 * Opens the dialog, or replaces its contents.
 * @param {Node[]} contents which begin with an `h2`
 */
export function show(...contents) {
  dialog.replaceChildren(...contents);
  dialog.setAttribute("aria-label", dialog.querySelector("h2")?.textContent ?? "");
  dialog.querySelectorAll("form").forEach(checkConfirmation);
  if (!dialog.open) {
    opener = document.activeElement;
    document.body.append(dialog);
    dialog.showModal();
  }
  const choices = ["[aria-invalid]", ".preview", ".field > [name]", "[data-submit]:not(.danger), [data-close]"];
  const first = choices.map((selector) => dialog.querySelector(selector)).find(Boolean);
  if (first instanceof HTMLElement) first.focus();
  return dialog;
}

/** @param {string} label */
function closeButton(label) {
  const button = element("button", "button", label);
  button.type = "button";
  button.dataset.close = "";
  return element("div", "row", button);
}

/**
 * Shows a message above the open form, which keeps what was typed.
 * @param {string} tone @param {string} text
 */
function report(tone, text) {
  const notice = element("div", `notice ${tone} transient`, element("div", "", text));
  notice.setAttribute("role", "alert");
  dialog.querySelector(".transient")?.remove();
  if (dialog.open) dialog.querySelector(".stack")?.prepend(notice);
  else show(element("h2", "", "No response yet"), element("div", "stack", notice, closeButton("Close")));
}

/** @param {string} url @param {URLSearchParams} [body] @param {AbortSignal} [signal] */
async function request(url, body, signal) {
  const response = await fetch(url, { method: body ? "POST" : "GET", body, signal, headers: { "X-Varve-Script": "dialog" } });
  const html = await response.text();
  return { response, page: html.startsWith("<main") ? fragment(html, url) : null };
}

/**
 * Gets or submits a form, and shows the outcome.
 * @param {Element} source @param {string} url @param {URLSearchParams} [body]
 */
async function load(source, url, body) {
  if (source.hasAttribute("aria-busy")) return;
  pending?.abort();
  const { signal } = (pending = new AbortController());
  source.setAttribute("aria-busy", "true");
  const caveat = body ? " The change may still take effect, and submitting this form again will not repeat it." : "";
  const timer = setTimeout(() => report("busy", `Waiting for the node. Close this dialog to stop waiting.${caveat}`), SLOW_MS);
  try {
    const { response, page } = await request(url, body, signal);
    const next = response.headers.get("Location");
    if (next) return leave(new URL(next, url));
    const contents = page?.querySelector("main > .stack");
    if (!contents) return report("bad", `The request failed: ${response.status} ${response.statusText}.`);
    const title = page?.querySelector("h1")?.textContent ?? "";
    if (!contents.querySelector("[data-close]")) {
      if (dialog.open && body) return report("bad", contents.querySelector(".notice strong")?.textContent ?? title);
      contents.querySelector(":scope > .row")?.remove();
      contents.append(closeButton("Close"));
    }
    show(element("h2", "", title), contents);
  } catch (error) {
    if (!signal.aborted) report("bad", `The node cannot be reached (${error}).${caveat}`);
  } finally {
    clearTimeout(timer);
    source.removeAttribute("aria-busy");
  }
}

/** @param {HTMLFormElement} form */
const fields = (form) => new URLSearchParams(/** @type {any} */ (new FormData(form)));

/**
 * A field named `action` would hide the property.
 * @param {HTMLFormElement} form
 */
const target = (form) => new URL(form.getAttribute("action") ?? "", location.href).href;

/** @param {HTMLFormElement} form */
function checkConfirmation(form) {
  const typed = fields(form).get("_confirmation");
  const isWrong = typed !== null && typed !== form.getAttribute("data-confirm");
  form.querySelector("[data-submit]")?.toggleAttribute("disabled", isWrong);
}

/**
 * Updates the command and the request that do the same as the form, if they are visible.
 * @param {HTMLFormElement} form
 */
async function describe(form) {
  const shown = form.querySelector("[data-equivalents][open] > div");
  if (!shown) return;
  const sent = `${fields(form)}`;
  const { page } = await request(target(form), new URLSearchParams(`${sent}&_describe=true`)).catch(() => ({ page: null }));
  const parts = page?.querySelector("[data-equivalents] > div")?.childNodes ?? ["The node cannot be reached."];
  if (sent === `${fields(form)}`) shown.replaceChildren(...parts);
}

document.addEventListener("click", (event) => {
  if (!(event.target instanceof Element) || event.ctrlKey || event.metaKey || event.shiftKey) return;
  const link = event.target.closest("a[data-dialog]");
  if (link instanceof HTMLAnchorElement) {
    event.preventDefault();
    load(link, link.href);
  } else if (event.target.closest("dialog [data-close]")) {
    event.preventDefault();
    pending?.abort();
    dialog.close();
  }
});

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!(form instanceof HTMLFormElement) || !form.matches("[data-action]") || form.matches("main .form")) return;
  event.preventDefault();
  load(form, target(form), fields(form));
});

/** @param {Event} event */
function edited(event) {
  const form = event.target instanceof Element && event.target.closest("form[data-action]");
  if (!(form instanceof HTMLFormElement)) return;
  checkConfirmation(form);
  clearTimeout(describeTimer);
  describeTimer = setTimeout(describe, event.type === "input" ? 300 : 0, form);
}

document.addEventListener("input", edited);
document.addEventListener("toggle", edited, true);
document.querySelectorAll("form").forEach(checkConfirmation);
