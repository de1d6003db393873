// @ts-check
// What every page has: preferences, keyboard shortcuts, and the buttons that copy and dismiss.

import { show } from "./dialog.js";
import { announce, keysEnabled, preference, showTimes } from "./live.js";

const preferences = /** @type {HTMLTemplateElement} */ (document.getElementById("preferences")).content;
const heading = document.getElementById("heading");

function showPreferences() {
  for (const select of show(preferences.cloneNode(true)).querySelectorAll("select")) {
    select.value = preference(select.name);
    select.onchange = () => {
      document.cookie = `varve-${select.name}=${select.value}; Max-Age=31536000; Path=/; SameSite=Lax`;
      document.documentElement.dataset.theme = preference("theme");
      showTimes(document);
    };
  }
}

/** @param {Element} button @param {Element} source */
async function copy(button, source) {
  try {
    await navigator.clipboard.writeText(source.textContent ?? "");
    button.textContent = "Copied";
  } catch {
    // Pages without HTTPS have no clipboard.
    getSelection()?.selectAllChildren(source);
    button.textContent = "Selected";
  }
  announce(button.textContent);
  button.addEventListener("blur", () => (button.textContent = "Copy"), { once: true });
}

document.addEventListener("click", ({ target }) => {
  if (!(target instanceof Element)) return;
  if (target.matches("[data-preferences]")) showPreferences();
  if (target.matches("[data-copy]") && target.previousElementSibling) copy(target, target.previousElementSibling);
  if (target.matches("[data-dismiss]")) {
    target.parentElement?.remove();
    heading?.focus({ preventScroll: true });
  }
});

let previousKey = "";

document.addEventListener("keydown", (event) => {
  const { key, target } = event;
  const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
  if (key === "Enter" && hasModifier && target instanceof HTMLTextAreaElement) target.form?.requestSubmit();
  if (hasModifier || !keysEnabled() || (target instanceof Element && target.closest("input, textarea, select, dialog"))) return;
  const page = previousKey === "g" && preferences.querySelector(`[data-key="${CSS.escape(key)}"]`)?.getAttribute("href");
  const search = key === "/" && document.querySelector(".filters .field > :is(input, textarea)");
  previousKey = key;
  if (page) location.assign(page);
  else if (search instanceof HTMLElement) search.focus();
  else if (key === "?") showPreferences();
  else return;
  event.preventDefault();
});

if (preference("zone")) showTimes(document);
// After a link within the console, keyboards and screen readers continue at the heading instead of the menu.
const isUnfocused = document.activeElement === document.body && !document.querySelector("[autofocus]") && !location.hash;
if (document.referrer && isUnfocused) {
  // A status that is there from the start would not be spoken.
  if (document.getElementById("done")) heading?.setAttribute("aria-describedby", "done");
  heading?.focus({ preventScroll: true });
}
