// Measures how long it takes until all clients are synced again after the server was killed and started.
//
// node restart.mjs [--clients N]
import { parseArgs } from "node:util";
import { IdentityProvider, Server, WSClient, eventually, stopAll } from "./support.mjs";

const { values } = parseArgs({ options: { clients: { type: "string", default: "2000" } } });
for (const method of ["warn", "error"]) console[method] = () => {};
const provider = await IdentityProvider.start();
const server = await Server.start(provider);

/// The connections that have subscribed and pulled since the last start, and the codes of those that were closed since.
const synced = new Set();
const codes = {};
const clients = [];
for (let index = 0; index < Number(values.clients); index++) {
  const user = await provider.user(`user-${index}`);
  const token = provider.token(user);
  const space = { id: user.personalSpace, since: 0 };
  const client = new WSClient({
    url: `ws://127.0.0.1:${server.port}/api/v1/ws`, getToken: () => token,
    onOpen: async () => {
      await client.subscribe([space]);
      await client.pull([space]);
      synced.add(client);
    },
    onClose: (code) => { codes[code] = (codes[code] ?? 0) + 1; },
  });
  clients.push(client);
  await client.connect();
}
await eventually("all clients are synced", () => synced.size === clients.length, 60);
await server.close("SIGKILL");
synced.clear();
for (const code in codes) delete codes[code];
await server.open();
const start = performance.now();
await eventually("all clients are synced again", () => synced.size === clients.length, 120);
console.log(`${clients.length} clients synced again after ${((performance.now() - start) / 1000).toFixed(1)} s; closed: ${JSON.stringify(codes)}`);
await stopAll();
process.exit(0);
