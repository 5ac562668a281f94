/** Virtual actors in a cluster in memory. */

import * as assert from "uvu/assert";
import { ConclaveError } from "../../../src/base/errors.ts";
import { Actors } from "../../../src/features/actors/client.ts";
import type { AnyActor } from "../../../src/features/actors/definition.ts";
import { actors } from "../../../src/features/actors/machine/machine.ts";
import type { Messenger } from "../../../src/features/actors/messages.ts";
import { RESPONSES } from "../../../src/features/topics/protocol.ts";
import { type Client, defineActor } from "../../../src/index.ts";
import { createClientEnvironment } from "../../../src/os/client-environment.ts";
import { type TestCluster, testCluster } from "../../../src/tools/testing/index.ts";
import { codeOf } from "../../os/code-of.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";
import { isolate } from "../clients.ts";
import { messengerOf } from "./messenger.ts";

const test = virtualSuite("actors");

const room = defineActor({
  name: "room",
  state: () => ({ lines: [] as string[] }),
  methods: {
    async say({ state, broadcast }, line: string) {
      state.lines.push(line);
      broadcast(line);
      return state.lines.length;
    },
    read: ({ state }) => state.lines,
    fail({ state, broadcast }, line: string) {
      state.lines.push(line);
      broadcast(line);
      throw new Error("no");
    },
  },
  idleAfterMs: 60_000,
});

const fail = (): never => {
  throw new Error("the call should fail");
};

const counter = defineActor({
  name: "counter",
  state: () => ({ sum: 0 }),
  methods: {
    add: ({ state }, by: number) => {
      state.sum += by;
      return state.sum;
    },
    sum: ({ state }) => state.sum,
  },
});

/** Runs a test with a cluster of one node, which runs the actors. */
async function withNode(
  options: Parameters<typeof testCluster>[0],
  body: (client: Client, cluster: TestCluster) => Promise<void>,
): Promise<void> {
  await using cluster = await testCluster({ nodes: 1, ...options });
  await body(cluster.client, cluster);
}

test("an actor can be called from any process, and runs one call at a time", async () => {
  await using cluster = await testCluster({ actors: [room] });
  const lobby = cluster.client.actor(room, "lobby");
  const length: number = await lobby.say("hello");
  assert.is(length, 1);
  const results = await Promise.all(cluster.ids.map((id) => cluster.node(id).client.actor(room, "lobby").say(id)));
  assert.equal(results.sort(), [2, 3, 4]);
});

test("a method that throws changes nothing, and its caller gets the message", () =>
  withNode({ actors: [room] }, async (client) => {
    const heard: string[] = [];
    const lobby = client.actor(room, "lobby");
    await lobby.subscribe<string>((line) => heard.push(line));
    await lobby.say("one");
    await lobby.fail("two").then(fail, ({ code, message }) => {
      assert.equal([code, message], ["ACTOR_FAILED", "room/lobby.fail: no"]);
    });
    await lobby.say("three");
    assert.equal(await lobby.read(), ["one", "three"]);
    assert.equal(heard, ["one", "three"]);
  }));

test("an actor whose state has many small objects can be loaded again", async () => {
  const grid = defineActor({
    name: "grid",
    state: () => ({ cells: [] as unknown[][] }),
    methods: {
      fill: ({ state }) => {
        state.cells = Array.from({ length: 120_000 }, () => []);
      },
      size: ({ state }) => state.cells.length,
    },
    idleAfterMs: 10,
  });
  await withNode({ actors: [grid] }, async (client) => {
    await client.actor(grid, "a").fill();
    while ((await client.actors.status()).some(({ awake }) => awake !== 0)) await sleep(10);
    assert.is(await client.actor(grid, "a").size(), 120_000);
  });
});

test("a call that was saved ends with UNKNOWN_OUTCOME if its result cannot be read", async () => {
  const grid = defineActor({
    name: "grid",
    state: () => ({ calls: 0 }),
    methods: {
      create: ({ state }) => {
        state.calls++;
        return Array.from({ length: 120_000 }, () => []);
      },
      calls: ({ state }) => state.calls,
    },
  });
  await withNode({ actors: [grid] }, async (client) => {
    assert.is(await codeOf(client.actor(grid, "a").create()), "UNKNOWN_OUTCOME");
    assert.is(await client.actor(grid, "a").calls(), 1);
  });
});

test("a scheduled call runs after all processes have restarted, and once", async () => {
  const rings: string[] = [];
  const alarm = defineActor({
    name: "alarm",
    state: () => ({ rings: 0 }),
    methods: {
      set: ({ schedule }, atMs: number) => void schedule({ at: atMs }, "ring", "wake up"),
      ring({ state, id }, text: string) {
        state.rings++;
        rings.push(`${id}: ${text}`);
      },
      count: ({ state }) => state.rings,
    },
  });
  await withNode({ actors: [alarm] }, async (client, cluster) => {
    await client.actor(alarm, "a").set(Date.now() + 1_500);
    await cluster.restart("n1");
    while (rings.length === 0) await new Promise((resolve) => setTimeout(resolve, 10));
    assert.is(await client.actor(alarm, "a").count(), 1);
    assert.equal(rings, ["a: wake up"]);
  });
});

test("a scheduled call that fails is repeated until it succeeds", async () => {
  let attempts = 0;
  const alarm = defineActor({
    name: "alarm",
    state: () => ({ rings: 0 }),
    methods: {
      set: ({ schedule }) => void schedule({ delayMs: 0 }, "ring"),
      ring({ state }) {
        if (++attempts === 1) throw new Error("not yet");
        state.rings++;
      },
      count: ({ state }) => state.rings,
    },
  });
  await withNode({ actors: [alarm] }, async (client) => {
    await client.actor(alarm, "a").set();
    while ((await client.actor(alarm, "a").count()) === 0) await new Promise((resolve) => setTimeout(resolve, 20));
    assert.is(attempts, 2);
  });
});

test("a scheduled call wakes its actor on time, and tries again if the actor can't load", async () => {
  const ringsMs: number[] = [];
  const alarm = defineActor({
    name: "alarm",
    idleAfterMs: 10,
    version: 2,
    state: () => ({}),
    methods: {
      set: ({ schedule }, atMs: number) => void schedule({ at: atMs }, "ring"),
      ring: () => void ringsMs.push(Date.now()),
    },
  });
  await withNode({ actors: [alarm] }, async (client) => {
    const atMs = Date.now() + 2_000;
    await client.actor(alarm, "a").set(atMs);
    await client.actor(alarm, "a").set(atMs + 1_000);
    await sleep(2_500);
    // A process with an older version can't load the state.
    Object.assign(alarm, { version: 1 });
    await sleep(1_000);
    Object.assign(alarm, { version: 2 });
    await sleep(1_000);
    assert.equal(
      ringsMs.map((ms) => Math.floor((ms - atMs) / 100)),
      [0, 20],
    );
  });
});

test("a method that interleaves responds while another one runs, from the saved state", async () => {
  let finish = (): void => {};
  const job = defineActor({
    name: "job",
    state: () => ({ progress: 0 }),
    methods: {
      async run({ state }) {
        state.progress = 1;
        await new Promise<void>((resolve) => {
          finish = resolve;
        });
        state.progress = 2;
      },
      progress: ({ state }) => state.progress,
      cheat: ({ state }) => void state.progress++,
    },
    interleave: ["progress", "cheat"],
  });
  await withNode({ actors: [job] }, async (client) => {
    const running = client.actor(job, "a").run();
    assert.is(await client.actor(job, "a").progress(), 0);
    assert.is(await codeOf(client.actor(job, "a").cheat()), "INVALID_ARGUMENT");
    finish();
    await running;
    assert.is(await client.actor(job, "a").progress(), 2);
  });
});

test("a call that would wait for itself fails, also through other actors", async () => {
  const other = defineActor({
    name: "other",
    state: () => ({}),
    methods: { callBack: (context, id: string): Promise<number> => context.actor(node, id).size() },
  });
  const node = defineActor({
    name: "node",
    state: () => ({ size: 1 }),
    methods: {
      size: ({ state }): number => state.size,
      loop: (context): Promise<number> => context.actor(other, "o").callBack(context.id),
      ask: (context, id: string): Promise<number> => context.actor(other, "o").callBack(id),
    },
  });
  await withNode({ actors: [node, other] }, async (client) => {
    assert.is(await client.actor(node, "a").ask("b"), 1);
    assert.is(await codeOf(client.actor(node, "a").loop()), "CALL_CYCLE");
  });
});

test("a destroyed actor starts again with a new state, and is no longer listed", () => {
  const note = defineActor({
    name: "note",
    state: () => ({ texts: [] as string[] }),
    methods: {
      add({ state }, text: string) {
        state.texts.push(text);
        return state.texts;
      },
      end: ({ destroy, schedule }) => {
        schedule({ delayMs: 0 }, "add", "too late");
        destroy();
      },
    },
  });
  return withNode({ actors: [note] }, async (client) => {
    const listed = async (): Promise<number> => {
      let count = 0;
      for await (const _ of client.actors.list(note)) count++;
      return count;
    };
    await client.actor(note, "a").add("one");
    assert.is(await listed(), 1);
    await client.actor(note, "a").end();
    assert.is(await listed(), 0);
    assert.equal(await client.actor(note, "a").add("two"), ["two"]);
  });
});

test("the status lists the actors that exist, and what those in memory do", () =>
  withNode({ actors: [room] }, async (client) => {
    await client.actor(room, "lobby").say("hello");
    await client.actor(room, "attic").read();
    await client
      .actor(room, "lobby")
      .fail("x")
      .catch(() => {});
    const ids: string[] = [];
    for await (const id of client.actors.list(room)) ids.push(id);
    assert.equal(ids, ["lobby"]);
    const [process, ...others] = await client.actors.status();
    assert.equal([process?.awake, process?.types, others], [2, ["room"], []]);
    const lobby = { name: "room/lobby", running: null, waiting: 0, calls: 2, lastError: "fail: no" };
    assert.equal(process?.busiest[0], lobby);
  }));

test("a state that is too large is not saved, and the caller learns the limit", async () => {
  const file = defineActor({
    name: "file",
    state: () => ({ text: "" }),
    methods: {
      set: ({ state }, size: number) => {
        state.text = "x".repeat(size);
      },
      size: ({ state }) => state.text.length,
    },
  });
  await withNode({ actors: [file] }, async (client) => {
    await client.actor(file, "a").set(1_000_000);
    await client
      .actor(file, "a")
      .set(1_100_000)
      .then(fail, ({ code, message }) => {
        assert.equal([code, message], ["TOO_LARGE", 'The state of "file/a" exceeds the limit of 1048576 bytes.']);
      });
    assert.is(await client.actor(file, "a").size(), 1_000_000);
  });
});

test("without a process that runs the actors, a call times out and says so", () =>
  withNode({}, async (client) => {
    await client
      .actor(room, "lobby", { timeoutMs: 50 })
      .read()
      .then(fail, ({ code, message }) => {
        assert.is(code, "TIMEOUT");
        assert.match(message, /No process runs actors of the type "room"/);
      });
  }));

test("a call of a type that the secret does not allow fails before its deadline, and works once a secret allows it", () =>
  withNode({ actors: [room] }, async (client) => {
    let isAllowed = false;
    const forbid = () => Promise.reject(new ConclaveError("FORBIDDEN", "The secret does not allow this type."));
    const machine = client.machine(actors);
    const caller = new Actors({
      environment: await createClientEnvironment({}),
      messenger: client.messenger,
      definitions: [],
      zone: null,
      leases: client.leases,
      machine: () => (isAllowed ? machine : { ...machine, placement: forbid }),
    });
    const beforeDeadline = new AbortController();
    void sleep(20_000).then(() => beforeDeadline.abort());
    const read = () => caller.get(room, "lobby", { timeoutMs: 30_000, signal: beforeDeadline.signal }).read();
    assert.equal([await codeOf(read()), await codeOf(read())], ["FORBIDDEN", "FORBIDDEN"]);
    isAllowed = true;
    assert.equal(await read(), []);
    caller.close();
  }));

test.virtual.slow(
  "a call that times out because no node responds does not blame a missing type of actors",
  async () => {
    await using cluster = await testCluster({ actors: [room] });
    const client = await cluster.connect();
    cluster.partition(cluster.ids, ["client"]);
    const read = (timeoutMs: number) => client.actor(room, "lobby", { timeoutMs }).read();
    await read(50).then(fail, ({ message }) => assert.match(message, /cluster has not said which process runs/));
    await read(30_000).then(fail, ({ code }) => assert.is(code, "NO_LEADER"));
  },
);

test.virtual.slow("an orderly stop and a new process fail no call, and each call takes effect once", async () => {
  await using cluster = await testCluster({ actors: [counter] });
  const names = Array.from({ length: 20 }, (_, i) => `${i}`);
  let isOver = false;
  const totals = names.map(async (name) => {
    let sum = 0;
    while (!isOver) assert.is(await cluster.client.actor(counter, name).add(1), ++sum);
    return sum;
  });
  await cluster.node("n2").close();
  await cluster.restart("n2");
  isOver = true;
  const sums = await Promise.all(totals);
  for (const [i, name] of names.entries()) assert.is(await cluster.client.actor(counter, name).sum(), sums[i]);
});

test("an isolated process can't save, and its signal fires before the call runs elsewhere", async () => {
  const runs: { readonly node: string; readonly signal: AbortSignal; readonly end: () => void }[] = [];
  const createJournal = (node: string) =>
    defineActor({
      name: "journal",
      state: () => ({ entries: [] as string[] }),
      methods: {
        async write({ state, signal }, entry: string) {
          state.entries.push(`${entry} by ${node}`);
          if (runs.length === 0) await new Promise<void>((end) => void runs.push({ node, signal, end }));
          else assert.is(runs[0]?.signal.aborted, true);
          return state.entries;
        },
      },
    });
  await using cluster = await testCluster();
  for (const id of cluster.ids) await cluster.restart(id, { actors: [createJournal(id)] });
  const journal = cluster.client.actor(createJournal(""), "a");
  const writing = journal.write("first");
  while (runs.length === 0) await new Promise((resolve) => setTimeout(resolve, 10));
  const [{ node, end } = { node: "", end: () => {} }] = runs;
  isolate(cluster, node);
  const entries = await writing;
  assert.is(entries.length, 1);
  assert.not.match(entries[0] ?? "", node);
  end();
  cluster.heal();
  assert.equal((await journal.write("second")).length, 2);
});

test("after a crash all actors run elsewhere, and each call takes effect once", async () => {
  await using cluster = await testCluster({ actors: [counter] });
  const names = Array.from({ length: 50 }, (_, i) => `${i}`);
  const addAll = () => Promise.all(names.map((name) => cluster.client.actor(counter, name).add(1)));
  await addAll();
  const during = addAll();
  cluster.kill("n2");
  await during;
  assert.equal(
    await addAll(),
    names.map(() => 3),
  );
});

/** Starts three nodes, each with actors that know its name. */
async function withNamedNodes(
  create: (node: string) => Parameters<TestCluster["restart"]>[1],
  body: (cluster: TestCluster) => Promise<void>,
): Promise<void> {
  await using cluster = await testCluster();
  for (const id of cluster.ids) await cluster.restart(id, create(id));
  await body(cluster);
}

test("the calls of a method take effect once, also if its process crashes and it runs again", async () => {
  const runs: string[] = [];
  let kill = (_node: string): void => {};
  const createShop = (node: string) =>
    defineActor({
      name: "shop",
      state: () => ({ sold: 0 }),
      methods: {
        async sell({ state, actor: other }) {
          // Two calls with the same content are two calls.
          await other(counter, "ann").add(5);
          await other(counter, "ann").add(5);
          if (runs.push(node) === 1) {
            kill(node);
            await new Promise(() => {});
          }
          return ++state.sold;
        },
      },
    });
  await withNamedNodes(
    (node) => ({ actors: [counter, createShop(node)] }),
    async (cluster) => {
      kill = (node) => cluster.kill(node);
      assert.is(await cluster.client.actor(createShop(""), "1").sell(), 1);
      assert.is(runs.length, 2);
      assert.is(await cluster.client.actor(counter, "ann").sum(), 10);
    },
  );
});

test("a scheduled call that is repeated gets new responses from the actors that it calls", async () => {
  let isOpen = false;
  const shop = defineActor({
    name: "shop",
    state: () => ({}),
    methods: {
      price() {
        if (isOpen) return 7;
        isOpen = true;
        throw new Error("closed");
      },
    },
  });
  const prices: number[] = [];
  const cart = defineActor({
    name: "cart",
    state: () => ({}),
    methods: {
      order: ({ schedule }) => void schedule({ delayMs: 0 }, "buy"),
      async buy(context) {
        runs++;
        prices.push(await context.actor(shop, "1").price());
      },
    },
  });
  let runs = 0;
  await withNode({ actors: [shop, cart] }, async (client) => {
    await client.actor(cart, "1").order();
    while (prices.length === 0) await new Promise((resolve) => setTimeout(resolve, 10));
    assert.is(runs, 2);
  });
});

/** Runs actors of one type in a process whose messages pass through `send`. */
async function withExecutor(
  client: Client,
  definition: AnyActor,
  send: Messenger["send"],
  body: () => Promise<void>,
): Promise<void> {
  const executor = new Actors({
    environment: await createClientEnvironment({}),
    messenger: messengerOf(client, { send }),
    definitions: [definition],
    zone: null,
    leases: client.leases,
    machine: () => client.machine(actors),
  });
  await body().finally(() => executor.leave());
}

test("subscribers of an actor learn that messages may be missing after one could not be published", () =>
  withNode({}, async (client) => {
    const published: unknown[] = [];
    const send: Messenger["send"] = async (route, message) => {
      if (route.type === "broadcast" && published.push(message) < 3) {
        throw new ConclaveError("UNKNOWN_OUTCOME", "The link was lost.");
      }
      return client.messenger.send(route, message);
    };
    await withExecutor(client, room, send, async () => {
      const lobby = client.actor(room, "lobby");
      const heard: string[] = [];
      const gap = new Promise<void>((onGap) => void lobby.subscribe<string>((line) => heard.push(line), { onGap }));
      await lobby.say("lost");
      await gap;
      assert.equal(heard, []);
      assert.is(published.length, 3);
    });
  }));

test("a call that changes nothing runs once, even if its response is lost", () =>
  withNode({}, async (client) => {
    let runs = 0;
    const mail = defineActor({
      name: "mail",
      state: () => ({}),
      methods: {
        async send() {
          runs++;
          await new Promise((resolve) => setTimeout(resolve, 700));
        },
      },
    });
    let responses = 0;
    const send: Messenger["send"] = async (route, message) =>
      route.type === "response" && ++responses === 1 ? 1 : client.messenger.send(route, message);
    await withExecutor(client, mail, send, () => client.actor(mail, "a").send());
    // The second message is the response to a keep-alive, which shows the loss.
    assert.equal([runs, responses], [1, 3]);
  }));

test("subscribers of an actor learn that messages may be missing after its process has crashed", async () => {
  const createPlace = (node: string) =>
    defineActor({ name: "place", state: () => ({}), methods: { node: () => node } });
  await withNamedNodes(
    (node) => ({ actors: [createPlace(node)] }),
    async (cluster) => {
      const place = cluster.client.actor(createPlace(""), "1");
      const node = await place.node();
      await new Promise<void>((onGap) => {
        void place.subscribe(() => {}, { onGap }).then(() => cluster.kill(node));
      });
      assert.is.not(await place.node(), node);
    },
  );
});

test("an orderly stop waits for the current call of an actor, and for the calls that it makes", async () => {
  const runs: string[] = [];
  let end = (): void => {};
  const createJob = (node: string) =>
    defineActor({
      name: "job",
      state: () => ({}),
      methods: {
        async run(context) {
          runs.push(node);
          await new Promise<void>((resolve) => {
            end = resolve;
          });
          return context.actor(counter, "jobs").add(1);
        },
      },
    });
  await withNamedNodes(
    (node) => ({ actors: [counter, createJob(node)] }),
    async (cluster) => {
      const running = cluster.client.actor(createJob(""), "1").run();
      while (runs.length === 0) await new Promise((resolve) => setTimeout(resolve, 10));
      const client = await cluster.connect();
      const stopping = cluster.node(runs[0] ?? "").close();
      const isLeaving = async () => (await client.actors.status()).some(({ types }) => types.length === 0);
      while (!(await isLeaving())) await new Promise((resolve) => setTimeout(resolve, 10));
      end();
      assert.is(await running, 1);
      await stopping;
      assert.is(runs.length, 1);
    },
  );
});

test("a method waits for other actors no longer than its caller", async () => {
  const slow = defineActor({ name: "slow", state: () => ({}), methods: { wait: () => new Promise<void>(() => {}) } });
  const impatient = defineActor({
    name: "impatient",
    state: () => ({}),
    methods: { ask: (context) => context.actor(slow, "1").wait(), ping: () => "pong" },
  });
  await withNode({ actors: [slow, impatient] }, async (client) => {
    // Either the caller or the method is the first to give up.
    assert.match(await codeOf(client.actor(impatient, "1", { timeoutMs: 100 }).ask()), /^(UNKNOWN_OUTCOME|TIMEOUT)$/);
    assert.is(await client.actor(impatient, "1").ping(), "pong");
  });
});

test("an error without a text, and one that can't be sent, fail their calls and nothing else", async () => {
  const thrower = defineActor({
    name: "thrower",
    state: () => ({}),
    methods: {
      bare: () => {
        throw Object.create(null);
      },
      half: () => {
        throw new Error("\ud83d");
      },
      fine: () => "fine",
    },
  });
  await withNode({ actors: [thrower] }, async (client) => {
    assert.is(await codeOf(client.actor(thrower, "1").bare()), "ACTOR_FAILED");
    assert.is(await codeOf(client.actor(thrower, "1").half()), "ACTOR_FAILED");
    assert.is(await client.actor(thrower, "1").fine(), "fine");
    assert.throws(
      () => client.actor(thrower, "\ud83d"),
      ({ code }: { code: string }) => code === "INVALID_ARGUMENT",
    );
  });
});

test("messages of other clients on the topics of actors are ignored", () =>
  withNode({ actors: [room] }, async (client, cluster) => {
    const heard: unknown[] = [];
    await client.actor(room, "lobby").subscribe((line) => heard.push(line));
    const other = await cluster.connect();
    for (const message of [null, "x", new Uint8Array([255, 255]), {}]) {
      await other.publish("room/lobby", message);
      await other.publish(RESPONSES, message);
    }
    await other.actor(room, "lobby").say("hello");
    while (heard.length === 0) await new Promise((resolve) => setTimeout(resolve, 10));
    assert.equal(heard, ["hello"]);
  }));

test("an actor that sleeps at once responds, even if a method takes longer than the actor stays awake", async () => {
  const nap = defineActor({
    name: "nap",
    state: () => ({ calls: 0 }),
    methods: {
      add: ({ state }) => ++state.calls,
      wait: async () => {
        await new Promise((resolve) => setTimeout(resolve, 50));
        return "waited";
      },
    },
    interleave: ["wait"],
    idleAfterMs: 0,
  });
  await withNode({ actors: [nap] }, async (client) => {
    assert.is(await client.actor(nap, "1").add(), 1);
    assert.is(await client.actor(nap, "1").wait(), "waited");
    assert.is(await client.actor(nap, "1").add(), 2);
  });
});

test.virtual.slow("a scheduled call runs in time, also if other calls never stop", async () => {
  const auction = defineActor({
    name: "auction",
    state: () => ({ isOver: false, offers: 0 }),
    methods: {
      open: ({ schedule }) => void schedule({ delayMs: 50 }, "close"),
      offer: ({ state }) => {
        state.offers++;
        return state.isOver;
      },
      close: ({ state }) => {
        state.isOver = true;
      },
    },
  });
  await withNode({ actors: [auction] }, async (client) => {
    await client.actor(auction, "1").open();
    const offer = async (): Promise<void> => {
      while (!(await client.actor(auction, "1").offer()));
    };
    await Promise.all(Array.from({ length: 20 }, offer));
  });
});

test("actors do not share the object that their type returns as a state", async () => {
  const SHARED = { sum: 0 };
  const tally = defineActor({ name: "tally", state: () => SHARED, methods: { add: ({ state }) => ++state.sum } });
  await withNode({ actors: [tally] }, async (client) => {
    assert.equal([await client.actor(tally, "a").add(), await client.actor(tally, "b").add()], [1, 1]);
  });
});

test.run();
