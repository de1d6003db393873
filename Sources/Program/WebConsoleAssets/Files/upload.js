// @ts-check
// Uploads files in pieces. After a failure it asks the node how much has arrived, and continues there.

import { address, announce, element, refresh, send } from "./live.js";

/** The first piece fits the default limit of nginx. Pieces grow while they are fast, since the node syncs after each. */
const PIECE_BYTES_MINIMUM = 1 << 20;
let pieceBytesMaximum = 32 << 20;
const TIMEOUT_MS = 120_000;
const RETRY_MS_MAXIMUM = 10_000;
const FINISHED_ROWS_MAXIMUM = 5;

const form = /** @type {HTMLFormElement} */ (document.getElementById("upload"));
const input = /** @type {HTMLInputElement} */ (form.querySelector("[type=file]"));
const choose = /** @type {HTMLElement} */ (form.querySelector("button"));
const list = /** @type {HTMLElement} */ (form.querySelector("ul"));
const folder = (new URL(form.action).searchParams.get("path") ?? "").replace(/\/$/, "");
const backlog = element("strong", "");
choose.parentElement?.append(backlog);

/** @typedef {{file: File, name: string, replaces?: boolean}} Item */
// The first one is being sent.
/** @type {Item[]} */
const queue = [];

/**
 * Returns the node's response or problem, with its status. That is 0 if the connection has failed.
 * @param {string} method @param {string} path @param {Blob | object} [content] @param {AbortSignal} [cancelled]
 */
async function request(method, path, content, cancelled) {
  const signals = /** @type {any} */ (AbortSignal);
  const signal = signals.any([signals.timeout(TIMEOUT_MS), cancelled].filter(Boolean));
  const body = content instanceof Blob ? content : JSON.stringify(content);
  const headers = { "Content-Type": typeof body === "string" ? "application/json" : "application/octet-stream" };
  try {
    const response = await send(address(path), { method, body, headers, signal, redirect: "manual" });
    if (response.type === "opaqueredirect") return { status: 401, detail: "the session has ended" };
    if (response.headers.get("Content-Type")?.includes("json")) return { ...(await response.json()), status: response.status };
    return { status: response.ok ? 502 : response.status, detail: `the response has the status ${response.status}` };
  } catch {
    return { status: 0, detail: "the node cannot be reached" };
  }
}

/** A line in the list of uploads. */
class Row {
  bar = element("progress", "");
  state = element("span", "");
  button = element("button", "button small");

  /** @param {string} name */
  constructor(name) {
    // Control characters could make a name look like another.
    this.name = name.replace(/[\p{Cc}\p{Bidi_Control}]/gu, "\ufffd");
    this.bar.ariaLabel = this.name;
    this.button.type = "button";
    this.item = list.appendChild(element("li", "", element("span", "", this.name), this.bar, this.state, this.button));
  }

  /** @param {string} tone @param {string} text */
  show(tone, text) {
    this.state.className = `state ${tone}`;
    this.state.textContent = text;
  }

  /** @param {string} tone @param {string} text @param {string} label @param {() => void} [action] */
  end(tone, text, label = "Close", action) {
    this.bar.remove();
    this.show(tone, text);
    announce(`${this.name}: ${text}`);
    this.button.textContent = label;
    this.button.onclick = () => {
      this.item.remove();
      choose.focus();
      action?.();
    };
  }
}

// Sends a file, and throws the problem if another attempt would not help.
/** @param {Item} item @param {Row} row @param {AbortSignal} cancelled */
async function transfer({ file, name, replaces = false }, row, cancelled) {
  const path = `${folder}/${name}`;
  // With this, a file that is chosen again after a reload continues too.
  const key = `varve-upload ${file.size} ${file.lastModified} ${replaces} ${path}`;
  let upload = sessionStorage.getItem(key);
  // Null while only the node knows it.
  /** @type {number | null} */
  let offset = null;
  let pieceBytes = PIECE_BYTES_MINIMUM;
  let failures = 0;
  while (offset !== file.size && !cancelled.aborted) {
    const began = Date.now();
    /** @type {any} */
    let response;
    if (!upload) {
      response = await request("POST", "api/v1/files/uploads", { path, size: file.size, replaces });
    } else if (offset === null) {
      response = await request("PATCH", `files/uploads/${upload}`, undefined, cancelled);
    } else {
      // Unlike `fetch`, this distinguishes a file that has changed from a lost connection.
      await file.slice(offset, offset + 1).arrayBuffer();
      response = await request("PATCH", `files/uploads/${upload}?offset=${offset}`, file.slice(offset, offset + pieceBytes), cancelled);
      if (response.status === 200) failures = 0;
      if (response.status === 413 && pieceBytes > PIECE_BYTES_MINIMUM) {
        pieceBytes = pieceBytesMaximum = pieceBytes / 2;
        continue;
      }
      if (Date.now() - began < 1000) pieceBytes = Math.min(2 * pieceBytes, pieceBytesMaximum);
    }
    if (response.status === 200) {
      ({ upload, offset } = response);
      sessionStorage.setItem(key, response.upload);
      row.bar.value = response.offset / (file.size || 1);
      row.show("busy", `${Math.floor(100 * row.bar.value)} %`);
    } else if (response.status === 404 && upload) {
      upload = offset = null;
    } else if ([0, 408, 429, 502, 503, 504].includes(response.status) || ["running", "stopped"].includes(response.code)) {
      [offset, pieceBytes] = [null, PIECE_BYTES_MINIMUM];
      row.show("warning", `trying again: ${response.detail}`);
      if (!cancelled.aborted) await new Promise((wake) => setTimeout(wake, Math.min(RETRY_MS_MAXIMUM, 250 * 2 ** failures++)));
    } else {
      throw response;
    }
  }
  sessionStorage.removeItem(key);
  if (offset === file.size) return row.end("good", "uploaded");
  // If this fails, the upload expires.
  if (upload) await request("DELETE", `api/v1/files/uploads/${upload}`);
  row.end("off", "cancelled");
}

/** @param {Item} added */
async function enqueue(added) {
  const count = () => (backlog.textContent = queue.length > 1 ? `${queue.length - 1} more waiting` : "");
  if (queue.push(added) > 1) return void count();
  for (; queue.length > 0; queue.shift(), count()) {
    const [item, controller] = [queue[0], new AbortController()];
    const row = new Row(item.name);
    row.show("busy", "0 %");
    row.button.textContent = "Cancel";
    row.button.onclick = () => controller.abort();
    await transfer(item, row, controller.signal).catch((problem) => {
      if (problem.code === "exists") row.end("warning", "exists already", "Replace", () => enqueue({ ...item, replaces: true }));
      else row.end("bad", problem.detail ?? problem.message, "Try again", () => enqueue(item));
    });
    for (const old of [...list.querySelectorAll("li:has(.good)")].slice(0, -FINISHED_ROWS_MAXIMUM)) old.remove();
  }
  await refresh();
}

// Uploads a dropped file, or a folder with its contents.
/** @param {FileSystemEntry} entry */
async function addTree(entry) {
  const name = entry.fullPath.slice(1);
  try {
    if (entry.isFile) {
      return void enqueue({ name, file: await new Promise((...ends) => /** @type {FileSystemFileEntry} */ (entry).file(...ends)) });
    }
    const path = `${folder}/${name}`;
    const created = await request("POST", "api/v1/files/directory", { path });
    if (created.status !== 200) {
      const existing = await request("GET", `api/v1/files/entry?path=${encodeURIComponent(path)}`);
      if (existing.entry?.kind !== "directory") throw new Error(created.detail);
    }
    const reader = /** @type {FileSystemDirectoryEntry} */ (entry).createReader();
    const read = () => new Promise((...ends) => reader.readEntries(...ends));
    for (let batch = await read(); batch.length > 0; batch = await read()) {
      for (const member of batch) await addTree(member);
    }
  } catch (error) {
    new Row(name).end("bad", /** @type {Error} */ (error).message, "Try again", () => addTree(entry));
  }
}

choose.onclick = () => input.click();
input.onchange = () => {
  for (const file of input.files ?? []) enqueue({ file, name: file.name });
  input.value = "";
};

for (const type of /** @type {const} */ (["dragover", "dragleave", "drop"])) {
  document.addEventListener(type, (event) => {
    if (!event.dataTransfer?.types.includes("Files")) return;
    event.preventDefault();
    form.classList.toggle("dragging", type === "dragover");
    for (const item of type === "drop" ? event.dataTransfer.items : []) {
      const [entry, file] = [item.webkitGetAsEntry(), item.getAsFile()];
      if (entry?.isDirectory) addTree(entry);
      else if (file) enqueue({ file, name: file.name });
    }
  });
}

addEventListener("beforeunload", (event) => {
  if (queue.length > 0) event.preventDefault();
});
