/**
 * Plain values can have lone surrogates, but names, ids, subjects and keys can't, because UTF-8 would make different ones
 * equal. `arguments.test.ts` checks the same for each argument of each machine.
 */

// @heavy

import * as assert from "uvu/assert";
import * as v from "valibot";
import { keyvStore } from "../../src/adapters/keyv.ts";
import { ByteWriter } from "../../src/base/codec/bytes.ts";
import { encodeValue } from "../../src/base/codec/value-codec.ts";
import { readCall } from "../../src/features/actors/executor/remote-calls.ts";
import { createSecret, defineActor, hasCode, type Job } from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { variants } from "../../src/transport/actor-system/index.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { suite } from "../support/suite.ts";

const test = suite("features: lone surrogates");

const CUT = "a😀".slice(0, 2);
const run = (): undefined => {};

const other = defineOpenActor({ name: "other", state: () => ({}), methods: { run } });
const room = defineOpenActor({
  name: "room",
  state: () => ({ lines: [] as string[] }),
  methods: {
    say: ({ state }, line: string) => state.lines.push(line),
    read: ({ state }) => state.lines,
    setRow: ({ rows }) => rows.set(CUT, 1),
    getRow: ({ rows }) => rows.get(CUT),
    call: ({ actor }) => actor(other, CUT).run(),
    send: ({ send }) => send(other, CUT).run(),
    whisper: ({ broadcast }) => broadcast(1, { to: CUT }),
    schedule: ({ schedule }) => schedule({ delayMs: 1 }, CUT as never),
  },
});

const ALLOW = { keys: ["a"], topics: ["a"], actors: ["room/"] };

const connectBrowser = (cluster: TestCluster) =>
  cluster.connectBrowser({
    accessToken: cluster.client.accessToken({ subject: "ann", allow: ALLOW, expiresInMs: 60_000 }),
  });

/** Returns calls that pass `CUT` in place of a name. The source code of a call serves as its description. */
async function createCalls(cluster: TestCluster): Promise<readonly (() => unknown)[]> {
  const { client } = cluster;
  const browser = await connectBrowser(cluster);
  const [queue, cutQueue, actor] = [client.queue("a"), client.queue(CUT), client.actor(room, "a")];
  const id = await queue.push(1);
  const every = { everyMs: 1_000 };
  let workflows = 0;
  async function inWorkflow(call: (job: Job<unknown>) => Promise<unknown>): Promise<unknown> {
    const own = client.queue(`workflow ${workflows++}`);
    await own.push(1);
    return new Promise((resolve, reject) => own.work((job) => call(job).then(resolve, reject), { onError: reject }));
  }
  return [
    () => client.get(CUT),
    () => client.list(CUT),
    () => client.list("", { after: CUT }),
    () => client.put(CUT, ""),
    () => client.append("a", CUT),
    () => client.delete(CUT),
    () => client.deletePrefix(CUT),
    () => client.increment(CUT),
    () => client.transaction({ if: [{ key: CUT, revision: 0 }] }),
    () => client.watchPrefix(CUT).next(),
    () => client.counter(CUT).add(),
    () => client.lock(CUT),
    () => client.tryLock(CUT),
    () => client.semaphore(CUT, { permits: 1 }),
    () => client.elect(CUT),
    () => client.watchElection(CUT).next(),
    () => client.runSingleton(CUT, run),
    () => client.runOnce(CUT, run, { rememberMs: 86_400_000 }),
    () => client.rateLimiter(CUT, { limit: 1, windowMs: 1_000 }).take("a"),
    () => client.publish(CUT, 1),
    () => client.subscribe(CUT, run),
    () => client.presence(CUT),
    () => client.accessToken({ subject: CUT, expiresInMs: 1_000 }),
    () => client.accessToken({ id: CUT, expiresInMs: 1_000 }),
    () => client.cluster.revokeSecret(CUT),
    () => client.cluster.transferLeadership(CUT),
    () => client.cluster.change([{ type: "add", id: CUT, url: "ws://a:1", votes: false, priority: 0 }]),

    () => cutQueue.push(1),
    () => cutQueue.take(),
    () => cutQueue.status(),
    () => cutQueue.subscribe(run),
    () => cutQueue.result("a"),
    () => cutQueue.watchJob("a").next(),
    () => queue.push(1, { id: CUT }),
    () => queue.push(1, { name: CUT }),
    () => queue.push(1, { group: CUT }),
    () => queue.push(1, { deduplication: { id: CUT } }),
    () => queue.push(1, { children: [{ queue: CUT, data: 1 }] }),
    () => queue.push(1, { children: [{ queue: "a", id: CUT, data: 1 }] }),
    () => queue.pushBulk([{ id: CUT, data: 1 }]),
    () => queue.send(id, CUT, 1),
    () => queue.send(id, "a", 1, { id: CUT }),
    () => queue.schedule(CUT, 1, every),
    () => queue.schedule("a", 1, { ...every, name: CUT }),
    () => queue.unschedule(CUT),
    () => queue.retry(CUT),
    () => queue.cancel(CUT),
    () => queue.remove(CUT),
    () => queue.updateData(CUT, 1),
    () => queue.changeDelay(CUT, { delayMs: 1 }),
    () => queue.changePriority(CUT, 1),
    () => queue.getDeduplicationJobId(CUT),
    () => queue.removeDeduplicationId(CUT),
    () => queue.getJobs({ state: "waiting", name: CUT }),
    () => queue.retryAll({ name: CUT }),
    () => queue.pause({ group: CUT }),
    () => queue.drain({ group: CUT, states: ["waiting"] }),
    () => queue.setGroupLimits(CUT, null),
    () => inWorkflow((job) => job.step(CUT, run)),
    () => inWorkflow((job) => job.sleep(CUT, 1)),
    () => inWorkflow((job) => job.receive(CUT)),
    () => inWorkflow((job) => job.child("a", { queue: CUT, data: 1 })),

    () => defineActor({ name: CUT, state: () => ({}), methods: {} }),
    () => defineActor({ name: "a", state: () => ({}), methods: { [CUT]: run } }),
    () => client.actor(room, CUT),
    () => client.actor("room", "a")[CUT](),
    () => client.actors.abort(room, CUT),
    () => client.actors.retry(CUT),
    () => actor.setRow(),
    () => actor.getRow(),
    () => actor.call(),
    () => actor.send(),
    () => actor.whisper(),
    () => actor.schedule(),

    () => browser.get(CUT),
    () => browser.list(CUT),
    () => browser.list("", { after: CUT }),
    () => browser.watchPrefix(CUT).next(),
    () => browser.subscribe(CUT, run),
    () => browser.actor(CUT, "a"),
    () => browser.actor("room", CUT),
    () => browser.actor("room", "a")[CUT](),

    () => keyvStore(client).set(CUT, "1"),
  ];
}

test.virtual("each name, id, subject and key with a lone surrogate is rejected with INVALID_ARGUMENT", async () => {
  await using cluster = await testCluster({ nodes: 1, secret: createSecret(), actors: [room, other] });
  const others: string[] = [];
  for (const call of await createCalls(cluster)) {
    const outcome = await (async () => call())().catch((error: unknown) => error);
    if (!hasCode(outcome, "INVALID_ARGUMENT")) others.push(`${call}: ${outcome}`);
  }
  assert.equal(others, []);
});

test.virtual("a page's string with a lone surrogate stays in an actor's state, also after a restart", async () => {
  await using cluster = await testCluster({ nodes: 1, secret: createSecret(), actors: [room] });
  await (await connectBrowser(cluster)).actor<typeof room>("room", "a").say(CUT);
  await cluster.restart("n1");
  const loaded: string[] = [];
  const onLoad = (lines: string[]): void => void loaded.push(...lines);
  await (await connectBrowser(cluster)).actor<typeof room>("room", "a").subscribe(run, { load: "read", onLoad });
  assert.equal(loaded, [CUT]);
});

test("a receiver rejects a control message with a lone surrogate in any string", () => {
  const { decode } = variants(v.object({ type: v.literal("a"), members: v.array(v.object({ id: v.string() })) }), {
    a: "read",
  });
  const encode = (id: string) =>
    new ByteWriter()
      .shortText("a")
      .raw(encodeValue({ members: [{ id }] }))
      .finish();
  assert.equal(decode(encode("😀")), { type: "a", members: [{ id: "😀" }] });
  assert.throws(() => decode(encode(CUT)), /lone surrogate/);
});

test("an executor drops a call with a lone surrogate in any string, because its save would fail other calls", () => {
  const call = {
    kind: "call",
    conversation: "a",
    number: 1,
    attempt: 1,
    sinceMs: 0,
    timer: null,
    place: null,
    version: 1,
    method: "a",
    args: encodeValue([]),
    token: 1,
    timeoutMs: 1,
    chain: [],
    traceparent: null,
  };
  const read = (fields: object) => readCall({ body: encodeValue({ ...call, ...fields }) } as never);
  const variantsOf = (text: string) => [
    { conversation: text },
    { root: text },
    { method: text },
    { timer: { name: `room/${text}`, id: "a", failures: 0 } },
    { onBehalfOf: { subject: text, secretIds: [] } },
    { onBehalfOf: { subject: "a", secretIds: [text] } },
  ];
  for (const fields of variantsOf("😀")) assert.ok(read(fields), JSON.stringify(fields));
  for (const fields of variantsOf(CUT)) assert.is(read(fields), null, JSON.stringify(fields));
});

test.run();
