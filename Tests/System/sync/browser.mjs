// The original client in Chromium: a page of another origin, behind a proxy with TLS, and in the background for minutes.
//
//   node browser.mjs [nginx|caddy|traefik|tls] [--quick]
//
// The proxies run with the examples of docs/reverse-proxy.md; `tls` is the server without a proxy. SYNC_SERVER is the path of the
// program, SYNC_CLIENT the folder of the client; VERBOSE=1 prints the logs of all programs.
import { execFileSync, spawn } from "node:child_process";
import crypto from "node:crypto";
import { once } from "node:events";
import fs from "node:fs";
import http from "node:http";
import https from "node:https";
import os from "node:os";
import path from "node:path";
import tls from "node:tls";
import { parseArgs } from "node:util";

const { values, positionals } = parseArgs({ options: { quick: { type: "boolean" } }, allowPositionals: true });
const isQuick = values.quick;
const front = positionals[0] ?? "nginx";
const host = "sync.example.com";
const clientFolder = process.env.SYNC_CLIENT ?? "";

// Debian's nginx is not on the PATH of users.
const findProgram = (name) => [...process.env.PATH.split(":"), "/usr/sbin"].map((folder) => path.join(folder, name)).find(fs.existsSync);
const missing = [
  !fs.existsSync(path.join(clientFolder, "page.js")) && "SYNC_CLIENT names no folder with the client",
  ...["chromium", "openssl", ...(front === "tls" ? [] : [front])].map((name) => !findProgram(name) && `${name} is not installed`),
].find(Boolean);
if (missing) {
  console.log(`skipped: ${missing}`);
  process.exit(0);
}

const { IdentityProvider, Server, WSClient, eventually, expect, pause, stopAll } = await import("./support.mjs");

const folder = fs.mkdtempSync(path.join(os.tmpdir(), "varve-browser-"));
const inFolder = (name) => path.join(folder, name);

// MARK: Programs

/// What has to be stopped in the end, besides the parts of support.mjs.
const stops = [];

/// Starts a program, and returns a function that ends it.
function run(name, args, read = () => {}) {
  const child = spawn(findProgram(name), args, { stdio: ["ignore", "pipe", "pipe"], env: { PATH: process.env.PATH, HOME: folder } });
  for (const output of [child.stdout, child.stderr]) {
    output.on("data", (data) => {
      read(`${data}`);
      if (process.env.VERBOSE) process.stderr.write(data);
    });
  }
  const stop = async () => {
    if (child.exitCode !== null || child.signalCode !== null) return;
    child.kill();
    await once(child, "exit");
  };
  stops.push(stop);
  return stop;
}

function freePort() {
  const program = path.join(import.meta.dirname, "../TestKit/free_port.py");
  return Number(execFileSync("python3", [program, "1"], { encoding: "utf8" }));
}

/// Makes a certificate for this run, and returns the hash of its key, by which Chromium accepts it.
function makeCertificate() {
  execFileSync("openssl", [
    "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "30", "-subj", `/CN=${host}`,
    "-addext", `subjectAltName=DNS:${host},IP:127.0.0.1`, "-keyout", inFolder("key.pem"), "-out", inFolder("certificate.pem"),
  ], { stdio: "ignore" });
  const certificate = fs.readFileSync(inFolder("certificate.pem"), "utf8");
  tls.setDefaultCACertificates([certificate]);
  const key = new crypto.X509Certificate(certificate).publicKey.export({ type: "spki", format: "der" });
  return crypto.createHash("sha256").update(key).digest("base64");
}

// MARK: Examples

const examples = fs.readFileSync(path.join(import.meta.dirname, "../../docs/reverse-proxy.md"), "utf8").split("```");
const certificate = { [`/etc/ssl/${host}.pem`]: inFolder("certificate.pem"), [`/etc/ssl/${host}.key`]: inFolder("key.pem") };

/// Writes the example whose first line is `# name` into a file, with the addresses and paths of this run.
function writeExample(name, changes = {}) {
  let text = examples.find((block) => block.split("\n")[1] === `# ${name}`);
  expect(text, `docs/reverse-proxy.md has no example ${name}`);
  text = text.slice(text.indexOf("\n"));
  for (const [from, to] of Object.entries(changes)) {
    expect(text.includes(from), `the example ${name} has no ${from}`);
    text = text.replaceAll(from, to);
  }
  const file = inFolder(name.replaceAll(/[/ ]/g, "-"));
  fs.writeFileSync(file, text);
  return file;
}

/// Each starts a proxy on a port, in front of the server's address.
const proxies = {
  nginx(port, server) {
    const example = writeExample("/etc/nginx/conf.d/sync.conf", {
      ...certificate, "listen 443": `listen 127.0.0.1:${port}`, "127.0.0.1:5379": server,
    });
    const paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${inFolder("nginx")};`);
    fs.writeFileSync(inFolder("nginx.conf"), `
      daemon off; pid ${inFolder("nginx.pid")}; events {}
      http { access_log off; ${paths.join(" ")} include ${example}; }`);
    return run("nginx", ["-c", inFolder("nginx.conf"), "-e", "stderr"]);
  },

  caddy(port, server) {
    const example = writeExample("/etc/caddy/Caddyfile", {
      ...certificate, [`${host} {`]: `${host}:${port} {\n  bind 127.0.0.1`, "127.0.0.1:5379": server,
    });
    fs.writeFileSync(inFolder("Caddyfile"), `{\n  admin off\n  auto_https disable_redirects\n}\nimport ${example}\n`);
    return run("caddy", ["run", "--adapter", "caddyfile", "--config", inFolder("Caddyfile")]);
  },

  traefik(port, server) {
    const routes = writeExample("/etc/traefik/sync.yaml", { ...certificate, "127.0.0.1:5379": server });
    const example = writeExample("/etc/traefik/traefik.yaml", { ":443": `127.0.0.1:${port}`, "/etc/traefik/sync.yaml": routes });
    return run("traefik", [`--configFile=${example}`]);
  },
};

async function startProxy(port, server) {
  const stop = proxies[front](port, `127.0.0.1:${server.port}`);
  const status = () => new Promise((resolve, reject) => {
    const options = { host: "127.0.0.1", port, path: "/health", servername: host, headers: { host }, agent: false };
    https.get(options, (response) => resolve(response.resume().statusCode)).on("error", reject);
  });
  await eventually(`${front} is ready`, async () => (await status()) === 200);
  return stop;
}

// MARK: Browser

/// Chromium behind the DevTools protocol.
class Browser {
  calls = new Map();
  lastCall = 0;

  /// - port: where the sync server's host name leads.
  static async start(keyHash, port) {
    const browser = new Browser();
    let log = "";
    run("chromium", [
      "--headless=new", "--disable-gpu", "--no-first-run", "--no-proxy-server", `--user-data-dir=${inFolder("profile")}`,
      "--remote-debugging-port=0", `--ignore-certificate-errors-spki-list=${keyHash}`,
      `--host-resolver-rules=MAP ${host} 127.0.0.1:${port}`,
      // Timers of hidden pages run once a minute, after 10 seconds instead of 5 minutes.
      ...(isQuick ? [] : ["--enable-features=IntensiveWakeUpThrottling:grace_period_seconds/10"]),
      // Chromium's sandbox does not work for root.
      ...(process.getuid() === 0 ? ["--no-sandbox"] : []),
      "about:blank",
    ], (text) => { log += text; });
    const [, address] = await eventually("chromium is ready", () => log.match(/DevTools listening on (\S+)\s/));
    browser.socket = new WebSocket(address);
    browser.socket.onmessage = ({ data }) => {
      const { id, result, error } = JSON.parse(data);
      if (error) browser.calls.get(id)?.reject(new Error(error.message));
      else browser.calls.get(id)?.resolve(result);
      browser.calls.delete(id);
    };
    await once(browser.socket, "open");
    return browser;
  }

  call(method, params, sessionId) {
    const id = ++this.lastCall;
    this.socket.send(JSON.stringify({ id, method, params, sessionId }));
    return new Promise((resolve, reject) => this.calls.set(id, { resolve, reject }));
  }

  /// Opens a tab.
  async open(url) {
    const { targetId } = await this.call("Target.createTarget", { url });
    const { sessionId } = await this.call("Target.attachToTarget", { targetId, flatten: true });
    return {
      show: () => this.call("Target.activateTarget", { targetId }),
      close: () => this.call("Target.closeTarget", { targetId }),
      navigate: (url) => this.call("Page.navigate", { url }, sessionId),
      /// - state: `frozen` or `active`.
      setState: (state) => this.call("Page.setWebLifecycleState", { state }, sessionId),
      evaluate: async (expression) => {
        const { result, exceptionDetails } = await this.call("Runtime.evaluate", { expression, returnByValue: true }, sessionId);
        if (exceptionDetails) throw new Error(exceptionDetails.exception?.description ?? exceptionDetails.text);
        return result.value;
      },
    };
  }
}

// MARK: Pages

/// Subscribes and pulls whenever the connection opens, as the client's SyncEngine does.
const subscriber = `
  import { WSClient } from "/client.mjs";
  const { url, token, space } = wanted;
  globalThis.seen = { notified: [], pulled: [], opened: 0, closed: [], frozen: 0 };
  document.addEventListener("freeze", () => { seen.frozen += 1; });
  const ws = new WSClient({
    url: url.replace("https", "wss") + "/api/v1/ws", getToken: () => token,
    onOpen: async () => {
      await ws.subscribe([{ id: space, since: 0 }]);
      seen.pulled = (await ws.pull([{ id: space, since: 0 }])).spaces.get(space).records.map((record) => record.id);
      seen.opened += 1;
    },
    onSync: ({ records }) => seen.notified.push(...records.map((record) => record.id)),
    onClose: (code) => seen.closed.push(code),
  });
  await ws.connect();`;

/// Serves both pages. The report of page.js resolves `report`.
async function servePages(wanted) {
  const page = (script) => `<!doctype html><title>notes</title>
    <script>globalThis.wanted = ${JSON.stringify(wanted)}</script><script type="module">${script}</script>`;
  const pages = { "/steps": page('import "/page.js";'), "/notes": page(subscriber) };
  const { promise: report, resolve } = Promise.withResolvers();
  const server = http.createServer(async (request, response) => {
    if (request.method === "POST") resolve((await request.toArray()).join(""));
    const isScript = ["/page.js", "/client.mjs"].includes(request.url);
    response.setHeader("Content-Type", isScript ? "text/javascript" : "text/html");
    response.end(isScript ? fs.readFileSync(path.join(clientFolder, request.url)) : pages[request.url] ?? "<title>other</title>");
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  stops.push(() => {
    server.closeAllConnections();
    server.close();
  });
  return { url: `http://127.0.0.1:${server.address().port}`, report };
}

// MARK: Scenario

/// The lines that page.js has to report.
const expectedReport = [
  /^ok     connect: undefined$/,
  /^ok     subscribe: \{"spaces":\[\{"id":"SPACE","cursor":0,"key_generation":1\}\]\}$/,
  /^ok     push: \{"ok":true,"cursor":1\}$/,
  /^ok     pull: 1$/,
  /^ok     upload: \{"created":true\}$/,
  /^ok     download: \[100000,100000,"\\"[0-9a-f-]{36}\\"",44\]$/,
  /^ok     head: \[100000,"\\"[0-9a-f-]{36}\\""\]$/,
  /^ok     a file that is not there: null$/,
  /^ok     with a bad token: "AuthenticationError: Token expired or invalid - please log in again"$/,
  /^told   file 1$/,
];

function checkReport(report, space) {
  const lines = report.replaceAll(space, "SPACE").split("\n");
  const wrong = lines.filter((line, index) => !expectedReport[index]?.test(line));
  expect(wrong.length === 0 && lines.length === expectedReport.length, `the page reported:\n${report}`);
}

async function main() {
  const keyHash = makeCertificate();
  const provider = await IdentityProvider.start();
  const anna = await provider.user("anna");
  const [space, token] = [anna.personalSpace, provider.token(anna)];
  const hasProxy = front !== "tls";
  const server = hasProxy
    ? await Server.start(provider, ["sync.http.access_log=info"], writeExample("/etc/varve/varve.yaml"))
    : await Server.start(provider, [], writeExample("/etc/varve/varve.yaml without a proxy", certificate));
  const port = hasProxy ? freePort() : server.port;
  const stopProxy = hasProxy && (await startProxy(port, server));
  const pages = await servePages({ url: `https://${host}`, token, space });
  const browser = await Browser.start(keyHash, port);

  const steps = await browser.open(`${pages.url}/steps`);
  const report = await Promise.race([pages.report, pause(60_000)]);
  expect(report, "the page reported nothing in 60 s");
  checkReport(report, space);
  if (hasProxy) expect(server.log.includes(" client=127.0.0.1 scheme=https "), "the server has no address and scheme of the client");
  await steps.close();
  console.log(`${expectedReport.length} steps as expected`);

  const writer = new WSClient({ url: `${hasProxy ? "ws" : "wss"}://127.0.0.1:${server.port}/api/v1/ws`, getToken: () => token });
  await writer.connect();
  const write = async () => {
    await eventually("the writer is connected", () => writer.isConnected);
    const id = crypto.randomUUID();
    await writer.push(space, [{ id, blob: new Uint8Array(9), expected_cursor: 0, dek: new Uint8Array(44) }]);
    return id;
  };

  const notes = await browser.open(`${pages.url}/notes`);
  const seen = () => notes.evaluate("globalThis.seen");
  const gets = (id, ways, seconds) => eventually(`the page is ${ways.join(" or ")}`, async () => {
    const state = await seen();
    return ways.some((way) => state[way].includes(id));
  }, seconds);
  await eventually("the page has subscribed", async () => (await seen())?.opened === 1);

  const other = await browser.open("about:blank");
  await other.show();
  await eventually("the page is hidden", () => notes.evaluate("document.hidden"));
  await pause(isQuick ? 5000 : 125_000);
  await gets(await write(), ["notified"]);
  expect((await seen()).closed.length === 0, "the connection of the hidden page was closed");
  console.log("hidden: the connection stayed, and the page was notified");

  if (hasProxy) {
    await stopProxy();
    await startProxy(port, server);
  } else {
    await server.restart();
  }
  // A hidden page may have to wait a minute for each of its timers.
  await gets(await write(), ["notified", "pulled"], 200);
  await gets(await write(), ["notified"]);
  console.log(`hidden during a restart of the ${hasProxy ? "proxy" : "server"}: the page connected again, and was notified`);

  // A frozen page loses its connection, but Chromium does not close it before the page is active again.
  await notes.setState("frozen");
  await pause(isQuick ? 5000 : 65_000);
  const missed = await write();
  await pause(isQuick ? 5000 : 65_000);
  await notes.setState("active");
  await notes.show();
  await gets(missed, ["notified", "pulled"]);
  await gets(await write(), ["notified"]);
  const { frozen, closed } = await seen();
  expect(frozen === 1, "the page was not frozen");
  console.log(`frozen: the page connected again, got what it had missed, and was notified; close codes: ${closed}`);
  writer.close();

  // Chromium keeps the connections of pages that one has left, so that one can go back to them.
  for (let visit = 0; visit < 5; visit++) {
    await notes.navigate(`${pages.url}/other?${visit}`);
    await eventually("the page is left", () => notes.evaluate(`location.search === "?${visit}" && document.readyState === "complete"`));
    await notes.navigate(`${pages.url}/notes`);
    await eventually("the page has subscribed again", async () => (await seen())?.opened === 1);
    expect((await seen()).closed.length === 0, "the page was refused");
  }
  console.log("left and opened again: always connected");
}

async function stopEverything() {
  for (const stop of stops.reverse()) await stop();
  await stopAll();
  fs.rmSync(folder, { recursive: true, force: true, maxRetries: 5 });
}

for (const signal of ["SIGINT", "SIGTERM"]) process.once(signal, () => stopEverything().then(() => process.exit(1)));
try {
  await main();
  console.log(`ok: ${front}`);
} catch (error) {
  process.exitCode = 1;
  console.log(`failed: ${front}: ${error.stack}`);
}
await stopEverything();
process.exit();
