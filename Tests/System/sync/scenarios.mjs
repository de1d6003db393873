// Scenarios of daily use with the original client. `node scenarios.mjs NAME` runs one, without a name all are listed.
// SYNC_SERVER is the path of the program, SYNC_CLIENT the folder of the client; VERBOSE=1 prints the logs of both.
import fs from "node:fs";
import { Device, IdentityProvider, Network, Server, TrialAccounts, accelerate, clock, eventually, expect, notes, pause, spaces, stopAll } from "./support.mjs";

const scenarios = {
  async "notes reach the other device"() {
    const { provider, server } = await start();
    const anna = await provider.user("anna");
    const phone = await Device.start(provider, anna, server.url);
    const laptop = await Device.start(provider, anna, server.url);
    await phone.write("milk");
    await laptop.has("milk");
    await laptop.write("bread");
    await phone.has("milk", "bread");
  },

  async "people log in with the trial accounts and share a note"() {
    const server = await Server.start(null);
    const accounts = await TrialAccounts.at(`localhost:${server.port}`);
    const [anna, ben] = await household(accounts, server, "anna", "ben");
    await anna.write("personal");
    const space = await share(anna, ben);
    await anna.write("shared", space);
    await ben.has("shared");
    expect((await ben.texts()).join() === "shared", "ben reads anna's notes");
    await server.restart();
    await ben.write("after the restart", space);
    // By its other name the server has the same users, with the same keys.
    const laptop = await Device.start(accounts, await (await TrialAccounts.at(`127.0.0.1:${server.port}`)).user("anna"), server.url);
    await laptop.has("personal", "shared", "after the restart");
    expect(anna.logouts + ben.logouts + laptop.logouts === 0, "somebody was logged out");
  },

  async "an interruption of five minutes leaves no client behind, and no unused connections"() {
    const { provider, server } = await start();
    const anna = await provider.user("anna");
    const phone = await Device.start(provider, anna, server.url);
    const laptop = await Device.start(provider, anna, server.url);
    accelerate(10);
    await server.close("SIGKILL");
    await phone.write("written offline");
    await pause(30_000);
    await server.open();
    await laptop.has("written offline");
    await eventually("the unused connections are closed", async () => (await server.metric("varve_sync_connections{")) <= 3, 60);
    await phone.write("from the phone");
    await laptop.write("from the laptop");
    await phone.has("from the laptop");
    await laptop.has("from the phone");
    expect(phone.logouts + laptop.logouts === 0, "somebody was logged out");
  },

  async "an app that is closed while it pulls gets the notes later"() {
    const { provider, server } = await start();
    const anna = await provider.user("anna");
    const phone = await Device.start(provider, anna, server.url);
    const laptop = await Device.start(provider, anna, server.url);
    await laptop.stop();
    await phone.write("written meanwhile");
    await eventually("the note is sent", async () => (await phone.unsent()) === 0);
    // The app stores the cursor of a pull before its records.
    const transport = Object.getPrototypeOf(phone.engine.transport);
    const pull = transport.pull;
    const closed = new Promise((resolve) => {
      transport.pull = async function (collection, ...rest) {
        const result = await pull.call(this, collection, ...rest);
        if (collection !== "notes" || result.records.length === 0) return result;
        transport.pull = pull;
        resolve();
        return new Promise(() => {});
      };
    });
    const network = await Network.start(server);
    laptop.url = network.url;
    laptop.open();
    await closed;
    expect((await laptop.texts()).length === 0, "the records were applied");
    await network.stop();
    await server.restart();
    laptop.url = server.url;
    await laptop.open();
    await laptop.has("written meanwhile");
    // Later changes arrive as usual.
    await phone.write("written later");
    await laptop.has("written later");
  },

  async "a device that skipped changes of notes can edit them"() {
    const { provider, server } = await start();
    const anna = await provider.user("anna");
    const phone = await Device.start(provider, anna, server.url);
    const laptop = await Device.start(provider, anna, server.url);
    const written = [];
    for (const text of ["one", "two", "three"]) written.push(await phone.write(text));
    await laptop.has("one", "two", "three");
    await laptop.stop();
    for (const note of written) await phone.edit(note.id, `${note.text}, edited`);
    await eventually("the notes are sent", async () => (await phone.unsent()) === 0);
    // The app loses the records of its next pull, as if it had been closed a long time ago.
    const transport = Object.getPrototypeOf(phone.engine.transport);
    const pull = transport.pull;
    transport.pull = async function (...words) { return { ...(await pull.apply(this, words)), records: [] }; };
    await laptop.open();
    transport.pull = pull;
    await laptop.has("one", "two", "three");
    for (const note of written) await laptop.edit(note.id, `${note.text}, edited on the laptop`);
    for (const device of [phone, laptop]) {
      await device.has("one, edited on the laptop", "two, edited on the laptop", "three, edited on the laptop");
    }
  },

  async "who is invited after a month can read everything"() {
    const { provider, server } = await start();
    server.useClock();
    await server.restart();
    const [anna, ben, carl] = await household(provider, server, "anna", "ben", "carl");
    const space = await share(anna, ben);
    await anna.write("before", space);
    await ben.has("before");
    // By then clients want to change the key.
    clock.advance(31 * 86_400);
    await server.restart();
    await anna.write("after", space);
    await ben.has("after");
    await anna.engine.sync();
    await ben.write("from ben", space);
    await invite(anna, carl, space);
    await carl.has("before", "after", "from ben");
  },

  async "two devices that change a note at once agree on it"() {
    const { provider, server } = await start();
    const anna = await provider.user("anna");
    const phone = await Device.start(provider, anna, server.url);
    const laptop = await Device.start(provider, anna, server.url);
    const note = await phone.write("first");
    await laptop.has("first");
    // So that neither client still waits after an earlier push.
    await pause(1500);
    await Promise.all([phone.edit(note.id, "phone"), laptop.edit(note.id, "laptop")]);
    await eventually("both have the same text", async () => {
      const [one, other] = [await phone.texts(), await laptop.texts()];
      return one[0] === other[0] && one[0] !== "first" && (await phone.unsent()) + (await laptop.unsent()) === 0;
    });
  },

  async "members go on writing after the key changed"() {
    const { provider, server } = await start();
    const [anna, ben] = await household(provider, server, "anna", "ben");
    const space = await share(anna, ben);
    for (let round = 0; round < 3; round++) {
      await anna.engine.spaceManager.rotateSpaceKey(space);
      await ben.write(`ben ${round}`, space);
      await anna.has(`ben ${round}`);
    }
    // A new device has only the last key.
    const tablet = await Device.start(provider, anna.user, server.url);
    await tablet.has("ben 0", "ben 1", "ben 2");
  },

  async "a member of seven is removed, and the others go on"() {
    const { provider, server } = await start([`sync.identity_key=${"ab".repeat(32)}`]);
    const [anna, ...guests] = await household(provider, server, "anna", "ben", "carl", "dora", "emil", "fay", "gus");
    const space = await share(anna, ...guests);
    const [ben, ...others] = guests;
    await anna.engine.spaceManager.removeMember(space, ben.user.did);
    for (const device of others) await device.write(`from ${device.user.name}`, space);
    for (const device of [anna, ...others]) await device.has(...others.map((other) => `from ${other.user.name}`));
    const members = await anna.engine.spaceManager.getMembers(space);
    expect(members.length === 6 && members.every((member) => member.did !== ben.user.did), "the list of members is wrong");
    expect((await ben.texts()).length === 0, "the removed member still gets notes");
  },

  async "more than 50 MiB written offline arrive"() {
    const { provider, server } = await start();
    const anna = await provider.user("anna");
    const laptop = await Device.start(provider, anna, server.url);
    const phone = await Device.start(provider, anna, server.url);
    await server.close();
    for (let index = 0; index < 60; index++) await laptop.write(`${index} `.padEnd(600_000, "x"));
    await server.open();
    await eventually("everything is sent", async () => (await laptop.unsent()) === 0, 140);
    await eventually("everything is on the phone", async () => (await phone.texts()).length === 60, 140);
  },

  async "the key of a space with 50,000 notes can be changed"() {
    const { provider, server } = await start();
    const [anna] = await household(provider, server, "anna");
    const space = await share(anna);
    const texts = Array.from({ length: 50_000 }, (_, index) => ({ text: `${index}` }));
    await anna.engine.db.bulkPut(notes, texts, { space });
    await eventually("everything is sent", async () => (await anna.unsent()) === 0, 200);
    await anna.engine.spaceManager.rotateSpaceKey(space);
    await anna.write("after", space);
    const tablet = await Device.start(provider, anna.user, server.url);
    await eventually("everything is on the new device", async () => (await tablet.texts()).length === 50_001, 100);
  },

  async "devices go on after the server was restored from an older copy"() {
    const { provider, server } = await start();
    const anna = await provider.user("anna");
    const phone = await Device.start(provider, anna, server.url);
    const laptop = await Device.start(provider, anna, server.url);
    await phone.write("in the copy");
    await laptop.has("in the copy");
    await server.close();
    const copy = `${server.data}-copy`;
    fs.cpSync(server.data, copy, { recursive: true });
    await server.open();
    const lost = [];
    for (const text of ["lost 1", "lost 2", "lost 3"]) lost.push(await phone.write(text));
    await laptop.has("lost 1", "lost 2", "lost 3");
    await server.close();
    fs.rmSync(server.data, { recursive: true });
    fs.renameSync(copy, server.data);
    await server.open();
    await laptop.write("new");
    await phone.has("new");
    // Its next version brings a lost note back.
    await phone.edit(lost[0].id, "found");
    const tablet = await Device.start(provider, anna, server.url);
    await tablet.has("in the copy", "new", "found");
    await laptop.has("found");
  },

  async "the health check names trusted servers"() {
    const { server } = await start(["sync.federation.servers=[peer.example.com]"]);
    const health = await (await fetch(`${server.url}/health`)).json();
    expect(health.federation?.peer_count === 1, `the health is ${JSON.stringify(health)}`);
  },

  async "a file over the limit is refused with the reason"() {
    const { provider, server } = await start();
    const [anna] = await household(provider, server, "anna");
    const note = await anna.write("with a file");
    await eventually("the note is sent", async () => (await anna.unsent()) === 0);
    const upload = (bytes) => anna.engine.files.upload(crypto.randomUUID(), new Uint8Array(bytes), new Uint8Array(44), note.id);
    expect((await upload(1 << 20)).created, "a file was not stored");
    const error = await upload((100 << 20) + 1).then(() => null, (error) => error);
    expect(/100 MB/.test(error?.message), `the error is ${error}`);
  },

  async "nobody is logged out when a token ends or the identity provider is late"() {
    const { provider, server } = await start();
    provider.lifetime = 62;
    const [anna] = await household(provider, server, "anna");
    await server.close();
    await provider.stop();
    await server.open();
    await anna.write("with the old keys");
    await eventually("the note is sent", async () => (await anna.unsent()) === 0);
    await server.close();
    fs.rmSync(`${server.data}/issuer-keys`, { recursive: true });
    await server.open();
    await anna.write("without keys");
    await pause(3000);
    await provider.open();
    await eventually("the note is sent", async () => (await anna.unsent()) === 0, 140);
    expect(anna.logouts === 0, "anna was logged out");
  },
};

/// Starts a device for each name.
async function household(provider, server, ...names) {
  const devices = [];
  for (const name of names) devices.push(await Device.start(provider, await provider.user(name), server.url));
  return devices;
}

/// Creates a space that these devices share.
async function share(owner, ...guests) {
  const space = await owner.engine.spaceManager.createSpace();
  await owner.engine.resubscribe();
  for (const guest of guests) await invite(owner, guest, space);
  return space;
}

async function invite(owner, guest, space) {
  await owner.engine.spaceManager.invite(space, guest.user.handle);
  await guest.accept(space);
}

async function start(settings) {
  const provider = await IdentityProvider.start();
  return { provider, server: await Server.start(provider, settings) };
}

const name = process.argv[2];
if (!name) {
  console.log(Object.keys(scenarios).join("\n"));
  process.exit(0);
}
// The client writes about everything that it will try again.
if (!process.env.VERBOSE) for (const method of ["warn", "error"]) console[method] = () => {};
try {
  await scenarios[name]();
  console.log(`ok: ${name}`);
  await stopAll();
  process.exit(0);
} catch (error) {
  process.stdout.write(`failed: ${name}: ${error.stack}\n`);
  await stopAll();
  process.exit(1);
}
