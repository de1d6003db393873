// @ts-check
// Keeps a page current: it fetches the page again and patches what has changed, and it listens to streams.

const root = new URL("../../", import.meta.url);
const TIMEOUT_MS = 30_000;
const PARKED_MS = 5000;

/**
 * The URL of a path within the console.
 * @param {string} path
 */
export const address = (path) => new URL(path, root);

/**
 * Like `fetch`, with the session's token.
 * @param {URL | string} url @param {RequestInit} init
 */
export function send(url, init = {}) {
  const headers = new Headers(init.headers);
  headers.set("X-Varve-CSRF", document.body.dataset.csrf ?? "");
  return fetch(url, { ...init, headers });
}

/**
 * Preferences are cookies, so that the server can send a page in its theme.
 * @param {string} name
 */
export const preference = (name) => document.cookie.match(`(?:^|; )varve-${name}=(\\w*)`)?.[1] ?? "";

export const keysEnabled = () => preference("keys") !== "off";

/**
 * Has screen readers speak a text.
 * @param {string} text
 */
export function announce(text) {
  document.getElementById("announcer")?.replaceChildren(text);
}

/**
 * @template {keyof HTMLElementTagNameMap} Name
 * @param {Name} name @param {string} className @param {(Node | string)[]} children
 */
export function element(name, className, ...children) {
  const made = document.createElement(name);
  made.className = className;
  made.append(...children);
  return made;
}

// Markup

const rules = { createHTML: (/** @type {string} */ html) => html };
const policy = /** @type {any} */ (window).trustedTypes?.createPolicy("varve", rules) ?? rules;

/**
 * Parses markup that the node has sent. Nothing else may be passed to it.
 * @param {string} html @param {URL | string} [base] the address to which its links are relative, if it is not the page's
 */
export function fragment(html, base) {
  const template = document.createElement("template");
  template.innerHTML = policy.createHTML(html);
  const from = base && new URL(base, location.href);
  for (const name of from ? ["href", "action"] : []) {
    for (const link of template.content.querySelectorAll(`[${name}]`)) {
      link.setAttribute(name, new URL(link.getAttribute(name) ?? "", from).href);
    }
  }
  if (preference("zone")) showTimes(template.content);
  return template.content;
}

/** @type {Intl.DateTimeFormat | undefined} */
let zones;

/**
 * Writes times in the chosen zone.
 * @param {ParentNode} parent
 */
export function showTimes(parent) {
  const isLocal = preference("zone") === "local";
  for (const time of parent.querySelectorAll("time")) {
    let text = time.dateTime;
    if (isLocal) {
      const date = new Date(text);
      zones ??= new Intl.DateTimeFormat("en", { timeZoneName: "short" });
      const zone = zones.formatToParts(date).find((part) => part.type === "timeZoneName")?.value;
      const shifted = new Date(date.getTime() - date.getTimezoneOffset() * 60_000);
      // A Date has no microseconds, so the fraction is copied.
      text = `${shifted.toISOString().slice(0, 19)}${text.slice(19, -1)} ${zone}`;
    }
    time.textContent = text.replace("T", " ");
  }
}

/**
 * Nodes with the same key are patched instead of replaced.
 * @param {Node} node
 */
function key(node) {
  if (node instanceof HTMLTableRowElement) {
    // When rows come and go, a focused button must not turn into that of another row.
    const subject = node.querySelector("a, form");
    return `TR ${subject?.getAttribute("href") ?? subject?.getAttribute("action")}`;
  }
  return node instanceof Element ? `${node.nodeName} ${node.getAttribute("id")} ${node.classList[0]}` : node.nodeName;
}

/**
 * Makes a node equal to a newer one. Unchanged nodes stay, and so do focus, selection, scrolling and typed text.
 * @param {Node} node @param {Node} newer
 */
function patch(node, newer) {
  if (node.isEqualNode(newer)) return;
  if (!(node instanceof Element && newer instanceof Element)) {
    node.nodeValue = newer.nodeValue;
    return;
  }
  if (node.hasAttribute("data-keep")) return;
  for (const name of new Set([...node.getAttributeNames(), ...newer.getAttributeNames()])) {
    const value = newer.getAttribute(name);
    if (name === "open" || value === node.getAttribute(name)) continue;
    if (value === null) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  const unused = [...node.childNodes];
  const children = [...newer.childNodes];
  // The number of old children of each kind that have no successor. Only those may be skipped, so that a new
  // notice above a form does not take the place of one below it, and push the form out.
  const surplus = new Map();
  for (const child of unused) surplus.set(key(child), (surplus.get(key(child)) ?? 0) + 1);
  for (const child of children) surplus.set(key(child), (surplus.get(key(child)) ?? 0) - 1);
  for (const child of children) {
    while (unused[0] && key(unused[0]) !== key(child) && surplus.get(key(unused[0])) > 0) {
      surplus.set(key(unused[0]), surplus.get(key(unused[0])) - 1);
      unused.shift()?.remove();
    }
    if (unused[0] && key(unused[0]) === key(child)) patch(/** @type {Node} */ (unused.shift()), child);
    else node.insertBefore(child, unused[0] ?? null);
  }
  for (const child of unused) child.remove();
}

// Losing the node

/** The page's attempts to reach the node that have failed, each with the time of its last success. */
const outages = /** @type {Map<() => void, number>} */ (new Map());
const reason = element("strong", "");
const age = element("span", "");
const retry = element("button", "button small", "Try now");
const banner = element("div", "notice warning outage", element("div", "", reason, " ", age), retry);
retry.onclick = () => [...outages.keys()].forEach((attempt) => attempt());
let ageTimer = 0;

function showOutage() {
  clearTimeout(ageTimer);
  const isOut = outages.size > 0;
  if (isOut !== banner.isConnected) announce(isOut ? `${reason.textContent}` : "The page is current again.");
  document.body.classList.toggle("stale", isOut);
  if (!isOut) return banner.remove();
  const seconds = Math.round((Date.now() - Math.min(...outages.values())) / 1000);
  age.textContent = `This is the state of ${seconds < 120 ? `${seconds} s` : `${Math.round(seconds / 60)} min`} ago. Trying again.`;
  if (!banner.isConnected) document.getElementById("notices")?.append(banner);
  ageTimer = setTimeout(showOutage, 1000);
}

/**
 * Records a failure, and returns the delay of the next attempt. It grows with the outage, slowly enough for a page to be
 * current soon after a failover.
 * @param {() => void} attempt @param {number} lastSuccess @param {string | null} [text]
 */
function failed(attempt, lastSuccess, text) {
  if (!outages.has(attempt)) outages.set(attempt, lastSuccess);
  reason.textContent = text ? `The page cannot be updated: ${text}.` : "The node cannot be reached.";
  showOutage();
  return Math.min(30_000, Math.max(1000, (Date.now() - (outages.get(attempt) ?? 0)) / 4));
}

/** @param {() => void} attempt */
function succeeded(attempt) {
  if (outages.delete(attempt)) showOutage();
}

// Refreshing

const main = /** @type {HTMLElement} */ (document.querySelector("main"));
let refreshTimer = 0;
let refreshedAt = Date.now();
let refreshes = 0;
let isLeaving = false;

/**
 * Goes to another page, which no refresh may interrupt.
 * @param {URL} url
 */
export function leave(url) {
  isLeaving = true;
  location.assign(url);
}

function schedule(delay = Number(main.dataset.refresh) * 1000) {
  clearTimeout(refreshTimer);
  if (delay > 0 && !document.hidden) refreshTimer = setTimeout(refresh, delay);
}

/** Fetches the page again, and patches it. */
export async function refresh() {
  clearTimeout(refreshTimer);
  const number = ++refreshes;
  const signal = /** @type {any} */ (AbortSignal).timeout(TIMEOUT_MS);
  const { status, html } = await fetch(location.href, { headers: { "X-Varve-Script": "refresh" }, signal })
    .then(async (response) => ({ status: response.status, html: await response.text() }))
    .catch(() => ({ status: 0, html: "" }));
  if (number !== refreshes || isLeaving) return;
  // Anything else is the error page of a proxy.
  const newer = html.startsWith("<main") ? fragment(html).firstElementChild : null;
  if (newer && `${status}` === main.dataset.status) {
    const hadFocus = main.contains(document.activeElement);
    patch(main, newer);
    if (hadFocus && !main.contains(document.activeElement)) main.querySelector("h1")?.focus({ preventScroll: true });
    refreshedAt = Date.now();
    succeeded(refresh);
    schedule();
  } else if (status === 204 || (newer && status < 500 && status !== 429)) {
    // It has become another page: the node has started, the session has ended, or the subject is gone.
    // An open dialog may be the cause, and then it knows best where to go.
    if (document.querySelector("dialog[open]")) schedule(1000);
    else location.reload();
  } else {
    schedule(failed(refresh, refreshedAt, newer?.querySelector(".notice strong")?.textContent));
  }
}

document.addEventListener("visibilitychange", () => {
  if (!document.hidden) isLeaving = false;
  schedule(Number(main.dataset.refresh) > 0 || outages.has(refresh) ? 1 : 0);
});
schedule();

// Streams

/**
 * Listens to server-sent events until `end` or `problem`. The stream is closed while the page is hidden, and always resumes
 * after the last ID.
 * @param {URL | string} url @param {Record<string, (data: string, id: string) => void>} handlers
 */
export function listen(url, handlers, lastId = "") {
  /** @type {EventSource | undefined} */
  let source;
  let timer = 0;

  function pause(delay = 0) {
    source?.close();
    clearTimeout(timer);
    if (delay > 0) timer = setTimeout(connect, delay);
  }

  function close() {
    pause();
    succeeded(connect);
    document.removeEventListener("visibilitychange", connect);
  }

  function connect() {
    pause();
    if (document.hidden) return;
    const target = new URL(url, location.href);
    if (lastId) target.searchParams.set("last_event_id", lastId);
    source = new EventSource(target);
    // During a failover, streams open and end at once.
    source.onopen = () => (timer = setTimeout(succeeded, 500, connect));
    // Browsers give up after an error page, which is what a proxy sends during a restart.
    source.onerror = async () => {
      const wasRefused = source?.readyState === EventSource.CLOSED;
      pause(failed(connect, Date.now()));
      // An EventSource hides the status, and the session may have ended. If this fails too, the next attempt repeats it.
      const probe = { method: "HEAD", headers: { "X-Varve-Script": "stream" } };
      if (wasRefused && (await fetch(target, probe).catch(() => null))?.status === 204) location.reload();
    };
    source.addEventListener("parked", () => {
      succeeded(connect);
      pause(PARKED_MS);
    });
    source.addEventListener("signed-out", () => location.reload());
    for (const name of new Set(["end", "problem", ...Object.keys(handlers)])) {
      source.addEventListener(name, (event) => {
        lastId = event.lastEventId || lastId;
        if (name === "end" || name === "problem") close();
        if (handlers[name]) handlers[name](event.data, lastId);
        else if (name === "problem") document.getElementById("notices")?.append(fragment(event.data, target));
      });
    }
  }

  document.addEventListener("visibilitychange", connect);
  connect();
  return { close };
}
