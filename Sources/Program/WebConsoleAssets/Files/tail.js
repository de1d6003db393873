// @ts-check
// Continues the search of a topic's page, and then follows the topic. The node renders all rows.

import { announce, element, fragment, keysEnabled, listen } from "./live.js";

const ROWS_MAXIMUM = 300;
const NOTE_MS = 2000;

const [tail, rows, state, button, note, more] = ["tail", "records", "tail-state", "tail-button", "tail-note", "tail-more"].map(
  (id) => /** @type {HTMLElement} */ (document.getElementById(id)),
);

/** @param {string} tone @param {string} word @param {string} [label] of the button, if it does anything */
function show(tone, word, label = "") {
  if (state.textContent !== word) announce(word);
  state.className = `state ${tone}`;
  state.textContent = word;
  button.textContent = label;
  button.hidden = !label;
}

/** @param {string} html @param {string} url */
function fail(html, url) {
  show("bad", "Failed");
  tail.prepend(fragment(html, url));
}

/** @param {string} url */
function search(url) {
  show("busy", "Searching", "Stop");
  const stream = listen(
    url,
    {
      rows(html, id) {
        rows.append(fragment(html, url));
        tail.dataset.progress = id;
      },
      note: (html) => note.replaceChildren(fragment(html)),
      more: (html) => more.replaceChildren(fragment(html, url)),
      problem: (html) => fail(html, url),
      end: () => (tail.dataset.follow ? follow(tail.dataset.follow) : show("good", "Finished")),
    },
    tail.dataset.progress,
  );
  button.onclick = () => {
    stream.close();
    show("off", "Stopped", "Continue");
    button.onclick = () => search(url);
  };
}

/** @param {string} url */
function follow(url) {
  /** The rows that have arrived and are not shown yet, newest first. */
  let held = /** @type {string[]} */ ([]);
  let count = 0;
  let hasGap = false;
  let isPaused = false;
  let noteTimer = 0;

  function update() {
    if (state.matches(".bad")) return;
    // Rows must not move away under someone who has scrolled down to them, or has the focus in them.
    const isReading = rows.getBoundingClientRect().top < 0 || rows.querySelector(":focus-visible");
    if (!isPaused && !isReading && count > 0) {
      rows.prepend(fragment(held.join(""), url));
      [held, count, hasGap] = [[], 0, false];
      // The link to older records would skip those that are dropped here.
      if (rows.childElementCount > ROWS_MAXIMUM) more.replaceChildren(element("small", "", "Reload the page to browse older records."));
      while (rows.childElementCount > ROWS_MAXIMUM) rows.lastElementChild?.remove();
    }
    const waiting = count > 0 ? ` (${count.toLocaleString("en")}${hasGap ? "+" : ""} new)` : "";
    if (isPaused) show("off", "Paused", `Resume${waiting}`);
    else show("good", "Following", `Pause${waiting}`);
  }

  listen(
    url,
    {
      rows(html) {
        const arrived = html.split(/(?=<tr)/).filter(Boolean);
        held = [...arrived, ...held].slice(0, ROWS_MAXIMUM + 1);
        count += arrived.length;
        update();
      },
      gap(html) {
        hasGap = true;
        note.replaceChildren(fragment(html));
        clearTimeout(noteTimer);
        noteTimer = setTimeout(() => note.replaceChildren(), NOTE_MS);
      },
      problem: (html) => fail(html, url),
    },
    tail.dataset.end,
  );
  button.onclick = () => {
    isPaused = !isPaused;
    update();
  };
  for (const name of ["scroll", "focusout"]) document.addEventListener(name, () => count > 0 && setTimeout(update));
  document.addEventListener("keydown", (event) => {
    const isInControl = event.target instanceof Element && event.target.closest("form, button, summary, dialog");
    if (event.key !== " " || isInControl || !keysEnabled()) return;
    event.preventDefault();
    button.click();
  });
  update();
}

rows?.addEventListener("click", ({ target }) => {
  if (!(target instanceof Element) || target.closest("a") || !getSelection()?.isCollapsed) return;
  target.closest("tr")?.querySelector("a")?.click();
});

if (tail?.dataset.matches) search(tail.dataset.matches);
else if (tail?.dataset.follow) follow(tail.dataset.follow);
