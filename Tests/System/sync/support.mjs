// What the scenarios need around the original client of betterbase-sync: an identity provider, a server that can be
// stopped and started, a network that can be cut, and devices with a clock of their own.
import { spawn } from "node:child_process";
import crypto from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import net from "node:net";
import os from "node:os";
import path from "node:path";

const clientFolder = path.resolve(process.env.SYNC_CLIENT);

// Devices share this process, but must not hear of each other's writes as the tabs of one browser do.
delete globalThis.BroadcastChannel;
const client = await import(path.join(clientFolder, "client.mjs"));
const { wasm } = await import(path.join(clientFolder, "standins/wasm.mjs"));
const { MemoryWorker } = await import(path.join(clientFolder, "standins/database.mjs"));
const { indexedDB } = await import(path.join(clientFolder, "standins/indexeddb.mjs"));
client.setWasmForTesting(wasm);
globalThis.indexedDB ??= indexedDB;

export const { spaces, FilesClient, SyncClient, WSClient, moveToSpace } = client;
export const notes = client.collection("notes").v(1, { text: client.t.string() }).build();

/// The time of client, identity provider and servers with a movable clock, ahead of the real one.
export const clock = {
  file: path.join(os.tmpdir(), `varve-clock-${process.pid}`),
  library: "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
  aheadSeconds: 0,

  /// Moves all clocks on, as when a laptop wakes up.
  advance(seconds) {
    this.aheadSeconds += seconds;
    fs.writeFileSync(this.file, `+${this.aheadSeconds}`);
  },
};
const realNow = Date.now;
Date.now = () => realNow() + clock.aheadSeconds * 1000;

// The client leaves some of its promises to the browser, which prints their errors.
process.on("unhandledRejection", (error) => console.error("unhandled:", error));

/// Everything that has to be stopped at the end of a scenario.
const running = new Set();

export async function stopAll() {
  for (const part of running) await part.stop();
  running.clear();
}

const startTimer = globalThis.setTimeout;

export const pause = (milliseconds) => new Promise((resolve) => startTimer(resolve, milliseconds));

/// Makes the timers of the client run faster.
export function accelerate(factor) {
  globalThis.setTimeout = (run, milliseconds, ...rest) => startTimer(run, milliseconds / factor, ...rest);
}

/// An error after which waiting is pointless.
class Failure extends Error {}

/// Waits until `check` returns a true value, and returns it.
export async function eventually(what, check, seconds = 20) {
  const end = performance.now() + seconds * 1000;
  let failure;
  for (;;) {
    try {
      const result = await check();
      if (result) return result;
      failure = undefined;
    } catch (error) {
      if (error instanceof Failure) throw error;
      failure = error;
    }
    if (performance.now() > end) throw new Error(`${what}: not after ${seconds} s${failure ? ` (${failure})` : ""}`);
    await pause(50);
  }
}

async function listen(server, port = 0) {
  server.listen(port, "127.0.0.1");
  await once(server, "listening");
  return server.address().port;
}

/// Issues access tokens and knows the public keys of its users, like the accounts service of the original.
export class IdentityProvider {
  keys = crypto.generateKeyPairSync("ec", { namedCurve: "P-256" });
  users = new Map();
  /// The lifetime of new tokens, in seconds.
  lifetime = 3600;
  clientID = "notes-app";

  static async start() {
    const provider = new IdentityProvider();
    await provider.open();
    running.add(provider);
    return provider;
  }

  async open() {
    this.server = http.createServer((request, response) => this.answer(request, response));
    this.port = await listen(this.server, this.port);
    this.url = `http://127.0.0.1:${this.port}`;
  }

  async stop() {
    this.server.closeAllConnections();
    this.server.close();
  }

  answer(request, response) {
    const reply = (status, body) => response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify(body));
    if (request.url === "/.well-known/jwks.json") {
      return reply(200, { keys: [{ ...this.keys.publicKey.export({ format: "jwk" }), kid: "1", alg: "ES256", use: "sig" }] });
    }
    const user = this.users.get(request.url.match(/^\/v1\/users\/([^/]+)\/keys\//)?.[1]);
    if (!user) return reply(404, { error: "not found" });
    reply(200, { handle: user.handle, did: user.did, mailbox_id: user.mailbox, public_key: user.keypair.publicKeyJwk });
  }

  async user(name) {
    const keypair = wasm.generateP256Keypair();
    const user = {
      name, keypair, handle: `${name}@example.com`, did: wasm.encodeDIDKeyFromJwk(keypair.publicKeyJwk),
      mailbox: crypto.createHash("sha256").update(name).digest("hex"),
      personalSpace: await client.personalSpaceId(this.url, name, this.clientID), epochKey: crypto.randomBytes(32),
    };
    this.users.set(name, user);
    return user;
  }

  /// A new token, valid from `now` on, in milliseconds since 1970.
  token(user, now = Date.now()) {
    const encode = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");
    const text = encode({ alg: "ES256", kid: "1" }) + "." + encode({
      iss: this.url, sub: user.name, client_id: this.clientID, scope: "sync files", personal_space_id: user.personalSpace,
      did: user.did, mailbox_id: user.mailbox, exp: Math.floor(now / 1000) + this.lifetime,
    });
    const signature = crypto.sign("sha256", Buffer.from(text), { key: this.keys.privateKey, dsaEncoding: "ieee-p1363" });
    return `${text}.${signature.toString("base64url")}`;
  }
}

/// The trial accounts of a server. Users log in with the steps of the original's `OAuthClient` and `AuthSession`.
export class TrialAccounts {
  clientID = "notes-app";
  lifetime = 3600;
  redirect = "http://localhost:5173/callback?from=login";

  static async at(domain) {
    const accounts = new TrialAccounts();
    const metadata = await readJSON(await fetch(`http://${domain}/.well-known/betterbase`));
    accounts.url = metadata.accounts_endpoint;
    accounts.syncURL = metadata.sync_endpoint;
    return accounts;
  }

  /// Logs in.
  async user(name) {
    const ephemeral = wasm.generateP256Keypair();
    const { crv, kty, x, y } = ephemeral.publicKeyJwk;
    const hash = (text) => crypto.createHash("sha256").update(text).digest("base64url");
    const [verifier, state] = [crypto.randomBytes(32).toString("base64url"), crypto.randomBytes(16).toString("base64url")];
    const login = new URLSearchParams({
      client_id: this.clientID, redirect_uri: this.redirect, response_type: "code", scope: "openid sync files", state,
      code_challenge: hash(verifier + hash(JSON.stringify({ crv, kty, x, y }))), code_challenge_method: "S256",
      keys_jwk: Buffer.from(JSON.stringify({ kty, crv, x, y })).toString("base64url"),
    });
    const page = `${this.url}/oauth/authorize?${login}`;
    expect((await (await fetch(page)).text()).includes(`Log in to ${this.clientID}`), "the login page is wrong");
    const response = await fetch(page, { method: "POST", body: new URLSearchParams({ user: name }), redirect: "manual" });
    const callback = new URL(response.headers.get("location"));
    expect(callback.href.startsWith(this.redirect) && callback.searchParams.get("state") === state, "the app is not called back");
    const tokens = await this.tokens({
      grant_type: "authorization_code", code: callback.searchParams.get("code"), redirect_uri: this.redirect, code_verifier: verifier,
    });
    const claims = JSON.parse(Buffer.from(tokens.access_token.split(".")[1], "base64url"));
    const keys = JSON.parse(Buffer.from(wasm.decryptJwe(tokens.keys_jwe, ephemeral.privateKeyJwk)));
    const root = Buffer.from(Object.values(keys).find((key) => key.kty === "oct").k, "base64url");
    const mailbox = crypto.hkdfSync("sha256", root, "betterbase-mailbox-salt-v1", `betterbase:mailbox:v1\0${claims.iss}\0${claims.sub}`, 32);
    const registered = await fetch(`${this.url}/oauth/mailbox`, {
      method: "POST", headers: { "Content-Type": "application/json", Authorization: `Bearer ${tokens.access_token}` },
      body: JSON.stringify({ mailbox_id: Buffer.from(mailbox).toString("hex") }),
    });
    expect(registered.ok, "the mailbox is refused");
    const { d, ...publicKeyJwk } = keys["app-keypair"];
    return {
      name, handle: tokens.handle, did: claims.did, personalSpace: claims.personal_space_id, refreshToken: tokens.refresh_token, epoch: 0,
      keypair: { privateKeyJwk: { ...publicKeyJwk, d }, publicKeyJwk },
      epochKey: wasm.hkdfDerive(root, "betterbase:key-separation:v1", "betterbase:epoch-root:v1"),
    };
  }

  async token(user) {
    const tokens = await this.tokens({ grant_type: "refresh_token", refresh_token: user.refreshToken });
    user.refreshToken = tokens.refresh_token;
    return tokens.access_token;
  }

  async tokens(parameters) {
    const body = new URLSearchParams({ ...parameters, client_id: this.clientID });
    return readJSON(await fetch(`${this.url}/oauth/token`, { method: "POST", body }));
  }
}

async function readJSON(response) {
  // Apps run at another origin.
  expect(response.ok && response.headers.get("access-control-allow-origin") === "*", `${response.url}: ${response.status}`);
  return response.json();
}

/// A node with a sync server, on a port that it keeps over restarts.
export class Server {
  settings = [];
  environment = { PATH: process.env.PATH };

  /// Has the server follow `clock`, from its next start on.
  useClock() {
    clock.advance(0);
    Object.assign(this.environment, {
      LD_PRELOAD: clock.library, FAKETIME_TIMESTAMP_FILE: clock.file, FAKETIME_CACHE_DURATION: "1",
      // Without it the library changes the environment, next to which Swift looks for the arguments.
      FAKETIME_SHARED: "/none /none",
    });
  }

  /// - provider: null for a server with trial accounts.
  /// - configuration: a file, over which the settings take precedence.
  static async start(provider, settings = [], configuration) {
    const server = new Server();
    const access = provider ? `sync.issuers=${provider.url}` : "sync.trial_accounts=true";
    server.configuration = configuration ? ["--config", configuration] : [];
    server.data = fs.mkdtempSync(path.join(os.tmpdir(), "varve-sync-"));
    server.settings = [access, "admin.listen=127.0.0.1:0", ...settings];
    await server.open();
    running.add(server);
    return server;
  }

  get url() { return `http://127.0.0.1:${this.port}`; }

  async open() {
    const settings = [`sync.http.listen=127.0.0.1:${this.port ?? 0}`, ...this.settings].flatMap((setting) => ["--set", setting]);
    this.process = spawn(process.env.SYNC_SERVER, ["serve", "--data", this.data, ...this.configuration, ...settings], {
      stdio: ["ignore", "ignore", "pipe"], env: this.environment,
    });
    this.log = "";
    this.process.stderr.on("data", (data) => {
      this.log += data;
      if (process.env.VERBOSE) process.stderr.write(data);
    });
    await eventually("the node is ready", () => {
      if (this.process.exitCode !== null) throw new Failure(this.log);
      return this.log.includes("node ready");
    });
    this.port = Number(this.log.match(/module=sync msg=listening.*?address=127\.0\.0\.1:(\d+)/)[1]);
    this.adminPort = Number(this.log.match(/module=admin msg=listening.*?address=127\.0\.0\.1:(\d+)/)?.[1]);
  }

  /// Ends the process, and leaves its data.
  async close(signal = "SIGTERM") {
    if (this.process.exitCode !== null || this.process.signalCode !== null) return;
    this.process.kill(signal);
    await once(this.process, "exit");
  }

  async restart(signal) {
    await this.close(signal);
    await this.open();
  }

  async stop() {
    await this.close("SIGKILL");
    fs.rmSync(this.data, { recursive: true, force: true });
  }

  /// The value of a metric, summed over its labels.
  async metric(name) {
    const text = await (await fetch(`http://127.0.0.1:${this.adminPort}/metrics`)).text();
    return text.split("\n").filter((line) => line.startsWith(name)).reduce((sum, line) => sum + Number(line.split(" ").pop()), 0);
  }
}

/// The way from a device to the server, which can be cut.
export class Network {
  sockets = new Set();
  isUp = true;

  static async start(server) {
    const network = new Network();
    network.listener = net.createServer((inner) => {
      if (!network.isUp) return inner.destroy();
      const outer = net.connect(server.port, "127.0.0.1");
      for (const [from, to] of [[inner, outer], [outer, inner]]) {
        network.sockets.add(from);
        from.pipe(to);
        from.on("error", () => to.destroy());
        from.on("close", () => { network.sockets.delete(from); to.destroy(); });
      }
    });
    network.port = await listen(network.listener);
    running.add(network);
    return network;
  }

  get url() { return `http://127.0.0.1:${this.port}`; }

  cut() {
    this.isUp = false;
    for (const socket of this.sockets) socket.destroy();
  }

  restore() { this.isUp = true; }

  async stop() {
    this.cut();
    this.listener.close();
  }
}

/// The original client with its database, as an app on a device runs it.
export class Device {
  /// The errors for which an app would show its login page.
  logouts = 0;
  database = new MemoryWorker();

  /// - url: of the server or of a network before it.
  static async start(provider, user, url, options = {}) {
    const device = new Device();
    Object.assign(device, { provider, user, url, options });
    await device.open();
    running.add(device);
    return device;
  }

  /// Starts the app. Its database may have the data of an earlier run.
  async open() {
    this.engine = await client.SyncEngine.create({
      adapter: new client.Database(this.database, []), collections: [notes], personalSpaceId: this.user.personalSpace,
      clientId: this.provider.clientID, handle: this.user.handle, getToken: () => this.token(),
      keypair: structuredClone(this.user.keypair), syncBaseUrl: this.provider.syncURL ?? `${this.url}/api/v1`, accountsBaseUrl: this.provider.url,
      epoch: this.user.epoch ?? 1, epochKey: await client.importEpochKwKey(new Uint8Array(this.user.epochKey)),
      epochDeriveKey: await client.importEpochDeriveKey(new Uint8Array(this.user.epochKey)),
      onAuthError: () => { this.logouts += 1; }, ...this.options,
    });
    // The client does not say that a push was refused.
    const connection = this.engine.transport.wsClient;
    const push = connection.push.bind(connection);
    connection.push = async (space, ...rest) => {
      const result = await push(space, ...rest);
      if (!result.ok) console.warn(`${this.user.name}: push to ${space} refused: ${result.error}`);
      return result;
    };
  }

  /// Returns the access token, and renews it a minute before it ends, as apps do.
  token() {
    if (this.currentToken && Date.now() < this.tokenEnd - 60_000) return this.currentToken;
    this.tokenEnd = Date.now() + this.provider.lifetime * 1000;
    this.currentToken = this.provider.token(this.user);
    return this.currentToken;
  }

  async stop() { this.engine.dispose(); }

  write(text, space) { return this.engine.db.put(notes, { text }, space ? { space } : undefined); }

  edit(id, text) { return this.engine.db.patch(notes, { id, text }); }

  /// The texts of all notes, sorted.
  async texts() { return (await this.engine.db.getAll(notes)).map((note) => note.text).sort(); }

  has(...texts) {
    return eventually(`${this.user.name} has ${texts.join(", ").slice(0, 200)}`, async () => {
      const all = new Set(await this.texts());
      return texts.every((text) => all.has(text));
    });
  }

  /// Accepts the invitation to a space.
  async accept(space) {
    const record = await eventually(`${this.user.name} is invited`, async () =>
      (await this.engine.db.getAll(spaces)).find((record) => record.spaceId === space && record.status === "invited"));
    await this.engine.spaceManager.accept(record);
    await this.engine.resubscribe();
    await this.engine.sync();
  }

  /// The number of notes that the server does not have yet.
  async unsent() { return (await this.database.call("getDirty", ["notes"])).records.length; }
}

export function expect(isTrue, what) { if (!isTrue) throw new Error(what); }
