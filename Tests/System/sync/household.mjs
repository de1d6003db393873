// Random life of a household: people with several devices write, edit, share, travel, lose their connection, close their apps
// and remove each other, while the server is killed and restarted. In the end everybody has every note that they may read.
//
// node household.mjs [--seconds N] [--seed N] [--people N] [--devices N] [--days N]
// With --days, the clock is moved on by hours again and again, and the run ends after so many days.
import fs from "node:fs";
import { parseArgs } from "node:util";
import { Device, IdentityProvider, Network, Server, accelerate, clock, eventually, notes, pause, stopAll } from "./support.mjs";

const { values } = parseArgs({
  options: {
    seconds: { type: "string", default: "20" }, seed: { type: "string", default: `${Date.now() % 1_000_000}` },
    people: { type: "string", default: "5" }, devices: { type: "string", default: "12" },
    days: { type: "string", default: "0" },
  },
});
const days = Number(values.days);
const seconds = days > 0 ? Infinity : Number(values.seconds);
/// In long runs devices must be connected most of the time. Without a connection, the client doubles its attempts to connect again and
/// again, and the server can end them only afterwards.
const longestPause = days > 1 || (days === 0 && seconds > 60) ? 1000 : 100;
console.log(`seed ${values.seed}: repeat with --seed ${values.seed} ${days > 0 ? `--days ${days}` : `--seconds ${seconds}`}`);

let state = Number(values.seed);
/// A random number below `count` (mulberry32).
function random(count) {
  state = (state + 0x6d2b79f5) | 0;
  let value = Math.imul(state ^ (state >>> 15), 1 | state);
  value = (value + Math.imul(value ^ (value >>> 7), 61 | value)) ^ value;
  return ((value ^ (value >>> 14)) >>> 0) % count;
}
const pick = (list) => list[random(list.length)];

/// A device on a network of its own. A closed app leaves no connections behind, as when a page is closed.
class Home extends Device {
  isOpen = false;

  static async start(provider, user, server) {
    const home = new Home();
    Object.assign(home, { provider, user, server, options: {} });
    await home.open();
    return home;
  }

  async open() {
    this.network = await Network.start(this.server);
    this.url = this.network.url;
    await super.open();
    this.isOpen = true;
  }

  async close() {
    this.isOpen = false;
    this.engine.dispose();
    await this.network.stop();
  }
}

/// What everybody should have in the end.
class Ledger {
  /// For each note the texts that were ever written to it, and its space; undefined for a personal one.
  notes = new Map();
  /// For each space its members' names.
  spaces = new Map();

  wrote(id, text, owner, space) {
    const note = this.notes.get(id) ?? { owner, space, texts: new Set() };
    note.texts.add(text);
    this.notes.set(id, note);
  }

  /// The notes that a device has not sent although it may.
  async unsent(device) {
    const { records } = await device.database.call("getDirty", ["notes"]);
    return records.filter(({ id, meta }) => {
      if (!this.spaces.has(meta.spaceId) || this.spaces.get(meta.spaceId).has(device.user.name)) return true;
      // It was written by a member who was removed before it was sent.
      const note = this.notes.get(id);
      if (note?.owner === device.user.name) this.notes.delete(id);
      return false;
    });
  }

  /// A space whose creation was interrupted has only its owner.
  mayRead(name, note) { return this.spaces.get(note.space)?.has(name) ?? note.owner === name; }
}

const names = ["anna", "ben", "carl", "dora", "emil", "fay", "gus", "hana"].slice(0, Number(values.people));
const provider = await IdentityProvider.start();
provider.lifetime = days > 0 ? 3600 : 90;
const server = await Server.start(provider);
if (days > 0) {
  server.useClock();
  await server.restart();
}
const ledger = new Ledger();
const devices = [];
for (let index = 0; index < Number(values.devices); index++) {
  const name = names[index % names.length];
  devices.push(await Home.start(provider, provider.users.get(name) ?? (await provider.user(name)), server));
}
/// The devices with a connection; at least one.
async function online() {
  return eventually("a device is online", () => {
    const found = devices.filter((device) => device.isOpen && device.network.isUp);
    return found.length > 0 && found;
  });
}
const count = {};
let serial = 0;

const actions = {
  async write() {
    const device = pick(devices.filter((device) => device.isOpen));
    const spaces = device.engine.spaceManager.getActiveSpaceIds();
    const space = spaces.length > 0 && random(3) > 0 ? pick(spaces) : undefined;
    const text = `${device.user.name} ${++serial} ${"x".repeat(random(20) === 0 ? 100_000 : random(500))}`;
    const note = await device.write(text, space);
    ledger.wrote(note.id, text, device.user.name, space);
  },

  async edit() {
    const device = pick(devices.filter((device) => device.isOpen));
    const all = await device.engine.db.getAll(notes);
    if (all.length === 0) return;
    const { id } = pick(all);
    const text = `${device.user.name} edited ${++serial}`;
    ledger.wrote(id, text);
    await device.edit(id, text);
  },

  async share() {
    if (ledger.spaces.size > 4) return;
    const owner = pick(await online());
    const space = await owner.engine.spaceManager.createSpace();
    ledger.spaces.set(space, new Set([owner.user.name]));
    await owner.engine.resubscribe();
    for (const guest of names.filter((name) => name !== owner.user.name && random(2) === 0)) {
      const device = (await online()).find((device) => device.user.name === guest);
      if (!device) continue;
      await owner.engine.spaceManager.invite(space, device.user.handle);
      await device.accept(space);
      ledger.spaces.get(space).add(guest);
    }
  },

  async remove() {
    const owner = pick(await online());
    const space = owner.engine.spaceManager.getActiveSpaceIds().find((space) =>
      owner.engine.spaceManager.isAdmin(space) && ledger.spaces.get(space)?.size > 2);
    if (!space) return;
    const name = pick([...ledger.spaces.get(space)].filter((name) => name !== owner.user.name));
    // From now on it is uncertain what this member still gets.
    ledger.spaces.get(space).delete(name);
    await owner.engine.spaceManager.removeMember(space, provider.users.get(name).did);
  },

  async tunnel() {
    const device = pick(await online());
    device.network.cut();
    later(500 + random(8000), () => device.network.restore());
  },

  async closeApp() {
    const device = pick(await online());
    if ((await online()).length < devices.length / 2) return;
    await device.close();
    later(500 + random(8000), () => device.open());
  },

  async changeKey() {
    const owner = pick(await online());
    const space = owner.engine.spaceManager.getActiveSpaceIds().find((space) => owner.engine.spaceManager.isAdmin(space));
    if (space) await owner.engine.spaceManager.rotateSpaceKey(space);
  },

  /// Devices and server sleep for hours.
  async sleep() { if (days > 0) clock.advance(3600 * (1 + random(8))); },

  async restartServer() {
    await server.close(random(2) === 0 ? "SIGKILL" : "SIGTERM");
    await pause(random(4000));
    await server.open();
  },
};
const weights = { write: 40, edit: 30, share: 4, remove: 1, tunnel: 6, closeApp: 3, restartServer: 1, changeKey: 1, sleep: 3 };
const lots = Object.entries(weights).flatMap(([name, weight]) => Array(weight).fill(name));

/// Things that happen on their own, to be waited for in the end.
const pending = new Set();
function later(milliseconds, run) {
  const task = pause(milliseconds).then(run).finally(() => pending.delete(task));
  pending.add(task);
}

async function check() {
  await eventually("everybody has everything", async () => {
    const texts = new Map();
    for (const device of devices) {
      texts.set(device, new Map((await device.engine.db.getAll(notes)).map((note) => [note.id, note.text])));
    }
    for (const [id, note] of ledger.notes) {
      const found = devices.filter((device) => ledger.mayRead(device.user.name, note)).map((device) => texts.get(device).get(id));
      if (found.includes(undefined)) throw new Error(`${id} is missing (${[...note.texts][0].slice(0, 30)})`);
      if (new Set(found).size > 1) throw new Error(`${id} is ${[...new Set(found)].map((text) => text.slice(0, 40)).join(" and ")}`);
      if (found.length > 0 && !note.texts.has(found[0])) throw new Error(`${id} has a text that nobody wrote`);
    }
    return true;
  }, 90);
  const logouts = devices.filter((device) => device.logouts > 0).map((device) => device.user.name);
  if (logouts.length > 0) throw new Error(`logged out: ${logouts}`);
}

const log = fs.createWriteStream(`${server.data}.log`);
for (const method of ["warn", "error"]) console[method] = (...words) => log.write(`${words.join(" ")}\n`);
accelerate(5);
const end = performance.now() + seconds * 1000;
let failure;
try {
  while (performance.now() < end && (days === 0 || clock.aheadSeconds < days * 86_400)) {
    const name = pick(lots);
    log.write(`-- ${name}\n`);
    count[name] = (count[name] ?? 0) + 1;
    try {
      await actions[name]();
    } catch (error) {
      // The user sees an error and may try again: these need a connection.
      if (!["share", "remove", "changeKey"].includes(name)) throw error;
      log.write(`${name}: ${error.stack}\n`);
      count[`${name} failed`] = (count[`${name} failed`] ?? 0) + 1;
    }
    await pause(random(longestPause));
  }
  await Promise.all(pending);
  for (const device of devices) device.network.restore();
  // An app that was opened without a connection, or before a space was joined on another device, has to be opened again.
  for (const device of devices) {
    await device.close();
    await device.open();
  }
  for (const device of devices) {
    await eventually(`${device.user.name} has sent everything`, async () => {
      const unsent = await ledger.unsent(device);
      if (unsent.length > 0) throw new Error(`${unsent[0].id} of ${unsent[0].meta.spaceId}`);
      return true;
    }, 90);
  }
  await check();
  console.log(`ok: ${ledger.notes.size} notes in ${ledger.spaces.size} spaces; ${JSON.stringify(count)}`);
} catch (error) {
  failure = error;
  log.write(`-- log of the last server\n${server.log}`);
  console.log(`failed: ${error.stack}\n${JSON.stringify(count)}\nthe client's messages are in ${server.data}.log`);
}
await stopAll();
fs.rmSync(clock.file, { force: true });
if (!failure) fs.rmSync(`${server.data}.log`, { force: true });
process.exit(failure ? 1 : 0);
