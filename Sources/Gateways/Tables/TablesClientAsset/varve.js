// @ts-check
// The client of a Varve projection, for browsers and Node.js. The node serves this file as /projections/varve.js.

/**
 * @typedef {{key: string, value: unknown, type?: string, version?: number}} NewEvent
 * @typedef {{versions: number[], decided?: Record<string, any>[], position: string[], repeated: boolean}} Appended
 * @typedef {Record<string, string | number | boolean>} Parameters
 * @typedef {Record<string, any>} Row
 * @typedef {"running" | "behind" | "stopped" | "offline"} State
 * @typedef {(options: {renew: boolean}) => string | null | undefined | Promise<string | null | undefined>} TokenSource
 *   Returns the user's token, or nothing for a guest. `renew` is true if the node has refused the last token.
 */

/** An error that the node has reported. */
export class VarveError extends Error {
  /**
   * @param {number} status
   * @param {{code: string, message: string, hint?: string | null, constraint?: string, event?: number, version?: number}} error
   */
  constructor(status, error) {
    super(error.message);
    this.name = "VarveError";
    this.status = status;
    this.code = error.code;
    this.hint = error.hint;
    /** The name of the constraint or the requirement that has refused an event. */
    this.constraint = error.constraint;
    /** The index of the refused event. */
    this.event = error.event;
    this.version = error.version;
  }
}

/** The node sends something on a stream every ten seconds, so a longer silence means that the connection is lost. */
const SILENCE_MS = 30_000;

export class Projection {
  #url;
  #token;

  /**
   * @param {string | URL} url Such as https://shop.example/projections/orders. On the projection's own page, "." is enough.
   * @param {{token?: TokenSource}} options
   */
  constructor(url, {token} = {}) {
    this.#url = new URL(url, globalThis.location?.href).href.replace(/\/?$/, "/");
    this.#token = token;
  }

  /**
   * Appends events, all or none. It tries until the outcome is known, and the node appends the events only once.
   * The outcome remains unknown only after an abort by the signal, or if the user loses the right to append meanwhile.
   * @param {NewEvent | NewEvent[]} events
   * @param {{idempotencyKey?: string, signal?: AbortSignal}} options
   * @returns {Promise<Appended>}
   */
  async append(events, {idempotencyKey = randomKey(), signal} = {}) {
    const headers = {"Content-Type": "application/json", "Idempotency-Key": idempotencyKey};
    const request = {method: "POST", headers, body: JSON.stringify(events)};
    return this.#send("events", request, signal, response => response.json());
  }

  /**
   * Returns all rows of a declared query.
   * @param {string} name
   * @param {Parameters} [parameters]
   * @param {{signal?: AbortSignal}} options
   * @returns {Promise<Row[]>}
   */
  async query(name, parameters = {}, {signal} = {}) {
    const path = `queries/${encodeURIComponent(name)}?${search({...parameters, _format: "ndjson"})}`;
    const text = await this.#send(path, {}, signal, response => response.text());
    return text.split("\n").filter(line => line).map(line => JSON.parse(line));
  }

  /**
   * Calls `onRows` with the rows of a declared query, now and whenever they change. It connects again after every interruption,
   * and with a fresh token when the token expires. Only an error that would recur ends it, and goes to `onError`.
   * @param {string} name
   * @param {Parameters} parameters
   * @param {(rows: Row[]) => void} onRows
   * @param {{onState?: (state: State) => void, onError?: (error: unknown) => void}} options
   * @returns {() => void} A function that stops following.
   */
  follow(name, parameters, onRows, {onState = () => {}, onError = console.error} = {}) {
    const stop = new AbortController();
    const path = `changes?${search({query: name, ...parameters})}`;
    /** @param {Response} response @param {() => void} noteSignOfLife */
    const read = async (response, noteSignOfLife) => {
      onState("running");
      for await (const {event, data} of serverEvents(response, noteSignOfLife)) {
        // An error of the application must not pass for a lost connection.
        if (event === "rows") queueMicrotask(() => stop.signal.aborted || onRows(data.rows));
        if (event === "state") onState(data.state);
        if (event === "failure" && !RESUMABLE.includes(data.error.code)) throw new VarveError(response.status, data.error);
      }
    };
    (async () => {
      for (;;) {
        await this.#send(path, {}, stop.signal, read, () => onState("offline"));
        onState("offline");
        await pause(0, stop.signal);
      }
    })().catch(error => stop.signal.aborted || onError(error));
    return () => stop.abort();
  }

  /**
   * Sends a request until the node gives a final response, and returns what `read` makes of that response.
   * @template T
   * @param {string} path
   * @param {{method?: string, headers?: Record<string, string>, body?: string}} request
   * @param {AbortSignal | undefined} signal
   * @param {(response: Response, noteSignOfLife: () => void) => Promise<T>} read
   * @returns {Promise<T>}
   */
  async #send(path, request, signal, read, onRetry = () => {}) {
    let renew = false;
    for (let attempt = 0; ; attempt++) {
      signal?.throwIfAborted();
      /** @type {string | null | undefined} */
      const token = await this.#token?.({renew});
      const headers = {...request.headers, ...(token ? {Authorization: `Bearer ${token}`} : {})};
      const silence = new Watchdog(signal);
      /** @type {boolean} */
      const wasRenewed = renew;
      renew = false;
      try {
        const response = await fetch(this.#url + path, {...request, headers, signal: silence.signal});
        if (response.ok) return await read(response, () => silence.reset());
        throw await errorOf(response);
      } catch (error) {
        renew = error instanceof VarveError && error.status === 401 && !!token && !wasRenewed;
        if (renew) continue;
        if (error instanceof VarveError && !isTemporary(error)) throw error;
      } finally {
        silence.end();
      }
      onRetry();
      await pause(attempt, signal);
    }
  }
}

/** The failures of a stream after which a new connection can succeed. */
const RESUMABLE = ["unauthenticated", "unavailable", "too_many_requests", "too_early", "stopped"];

/** @param {VarveError} error */
function isTemporary(error) {
  return [408, 429, 500, 502, 503, 504].includes(error.status) && error.code !== "over_budget";
}

/** @param {Response} response The response of a proxy may have no JSON. */
async function errorOf(response) {
  const body = await response.json().catch(() => null);
  return new VarveError(response.status, body?.error ?? {code: "http", message: `the response has the status ${response.status}`});
}

/** Aborts a request when the caller's signal does, or after a long silence. */
class Watchdog {
  #controller = new AbortController();
  #outer;
  #timer = /** @type {any} */ (undefined);
  #abort = () => this.#controller.abort();
  signal = this.#controller.signal;

  /** @param {AbortSignal | undefined} outer */
  constructor(outer) {
    this.#outer = outer;
    outer?.addEventListener("abort", this.#abort);
    if (outer?.aborted) this.#abort();
    this.reset();
  }

  reset() {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(this.#abort, SILENCE_MS);
  }

  end() {
    clearTimeout(this.#timer);
    this.#outer?.removeEventListener("abort", this.#abort);
    this.#abort();
  }
}

/** @param {Response} response @param {() => void} onBytes */
async function* serverEvents(response, onBytes) {
  const reader = /** @type {ReadableStream} */ (response.body).pipeThrough(new TextDecoderStream()).getReader();
  let pending = "";
  for (let part; !(part = await reader.read()).done; ) {
    onBytes();
    const blocks = (pending + part.value).split("\n\n");
    pending = blocks.pop() ?? "";
    for (const block of blocks) {
      const match = /^event: (\w+)\ndata: ([^\n]*)$/.exec(block);
      if (match) yield {event: match[1], data: JSON.parse(match[2])};
    }
  }
}

/** Waits longer after each attempt, and for a random time, so that clients do not all return at once.
 * @param {number} attempt @param {AbortSignal | undefined} signal */
async function pause(attempt, signal) {
  await new Promise(resolve => setTimeout(resolve, Math.min(200 * 2 ** attempt, 5000) * (0.5 + Math.random())));
  signal?.throwIfAborted();
}

/** @param {Parameters} parameters */
function search(parameters) {
  return Object.entries(parameters).map(pair => pair.map(encodeURIComponent).join("=")).join("&");
}

/** crypto.randomUUID is missing on pages without TLS. */
function randomKey() {
  return crypto.getRandomValues(new Uint32Array(4)).join("-");
}
