/**
 * Every limit that users share, in gateways and in executors. Ten accounts take all that they can get of it, and an honest
 * user is still served at once. `test/security/token-limits.test.ts` checks the rule itself.
 */

// @slow

import * as assert from "uvu/assert";
import { standardClock } from "../../src/base/async/clock.ts";
import { encodeValue } from "../../src/base/codec/value-codec.ts";
import { CallSequencer } from "../../src/features/actors/executor/call-sequencer.ts";
import { RemoteCalls } from "../../src/features/actors/executor/remote-calls.ts";
import { type ActorCall, type ActorResponse, FROM_THIS_PROCESS } from "../../src/features/actors/messages.ts";
import { Feeds } from "../../src/gateway/feeds.ts";
import { BrowserGateway } from "../../src/gateway/gateway.ts";
import { HEARTBEAT_MS, MAX_CHUNK_BYTES, MAX_REQUEST_BYTES, REQUEST_WINDOW } from "../../src/gateway/protocol.ts";
import { VolatileMessages } from "../../src/gateway/volatile.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import type { TOKEN_LIMITS } from "../../src/security/token-limits.ts";
import { type ObservedExecutor, withObservedExecutor } from "../features/actors/observed-executor.ts";
import { eventually } from "../support/network.ts";
import { defineOpenActor } from "../support/open-actors.ts";
import { outcomeOf, tokenFor } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { ALL, callOf, RawBrowser, type RawRequest } from "./raw-browser.ts";

const test = virtualSuite("gateway: limits that users share");

const MiB = 1024 * 1024;
/** Under a much smaller quota, ten accounts can use up the saved results. */
const QUOTA_BYTES = 512 * MiB;
const MAX_CONNECTIONS = 400;
/** In virtual time, a request takes this long only if it has waited for a limit. */
const SERVED_MS = 100;
const HONEST = "ann";

const numbers = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const LARGE = new Uint8Array(1_000_000);
/** Takes 32 kB in a message, and counts as 4 MiB of memory. */
const OBJECTS = numbers(16_000).map(() => ({}));

const room = defineOpenActor({
  name: "room",
  state: () => ({ count: 0 }),
  maxRunMs: 600_000,
  interleave: ["hang", "read", "download", "follow"],
  methods: {
    hang: () => sleep(300_000),
    wait: () => sleep(300_000),
    read: () => 1,
    download: () => LARGE,
    add: ({ state }, resultBytes = 0) => new Uint8Array(resultBytes).fill(++state.count),
    addInside: async ({ actor, id }, resultBytes = 0): Promise<void> =>
      void (await actor(room, `${id} inner`).add(resultBytes)),
    downloadInside: async ({ actor }): Promise<void> => void (await actor(room, "inner").download()),
    async *follow() {
      for (;;) yield new Uint8Array(16_000);
    },
  },
});

interface Scene extends ObservedExecutor {
  readonly gateway: BrowserGateway;
  open(user: string): Promise<RawBrowser>;
  /** Sends requests from a new page of the user, as fast as the protocol allows, until the gateway waits or is `BUSY`. */
  flood(user: string, count: number, create: (i: number) => RawRequest): Promise<RawBrowser>;
  /** Returns the outcome of a request from a new page of the honest user. */
  ask(request: RawRequest): Promise<string>;
  /** Returns "done", or the executor's reason for not running the call of the honest user. */
  run(method: string, args?: unknown[]): Promise<string>;
  /** Repeats an action in the background, until the test ends. */
  repeat(intervalMs: number, action: () => unknown): void;
}

interface Attack {
  /** Takes all that one account can get. */
  take(account: string): unknown;
  /** Makes a request of the honest user that needs the same limit. Returns "done" if the request has succeeded. */
  serve(): Promise<string> | string;
}

const describe = (response: ActorResponse): string =>
  response.type === "failed" ? response.error.code : response.type;

const subscribe = (name: string, isActor = false): RawRequest => ({ type: "subscribe", name, isActor });

const CALL: ActorCall = {
  kind: "call",
  conversation: "",
  number: 1,
  attempt: 1,
  sinceMs: 0,
  timer: null,
  place: null,
  version: 1,
  name: "room/1",
  method: "read",
  args: encodeValue([]),
  token: 0,
  timeoutMs: 0,
  chain: [],
  traceparent: null,
  caller: null,
  ...FROM_THIS_PROCESS,
};
const READ = { type: "done", result: new Uint8Array(), isSaved: false } as const;

type OtherLimit = "actorsOfSubscriptions" | "buffers" | "gatewayRate" | "executorRate" | "penalties" | "innerRate";

/** Calls a method that saves this many bytes, until the account has reached a limit. */
const saveUntilFull = ({ call, run, warnings }: Scene, method: string, bytes: number): Attack => ({
  async take(account) {
    const args = encodeValue([bytes]);
    for (warnings.clear(); warnings.size === 0; await sleep(bytes / 5_000))
      await call(account, method, { args }, account);
  },
  serve: () => run(method),
});

/** The type requires a row for each entry of `TOKEN_LIMITS`. */
const ATTACKS: Record<keyof typeof TOKEN_LIMITS | OtherLimit, (scene: Scene) => Attack> = {
  connections: ({ gateway, ask }) => ({
    async take(account) {
      while ((await new RawBrowser(gateway).greet(tokenFor(account, ALL))) === "accepted");
    },
    serve: () => ask({ type: "get", key: "a" }),
  }),
  requests: ({ flood, ask }) => ({
    async take(account) {
      const browser = await flood(
        account,
        2_000,
        (i) => ({ ...callOf(`room/${i}`, "read"), isCancelled: true }) as RawRequest,
      );
      assert.ok(browser.responseCount <= 1_000, "calls that are not confirmed count toward their user");
    },
    serve: () => ask(callOf("room/1", "read")),
  }),
  requestBytes: ({ flood, ask }) => ({
    take: (account) => flood(account, 4, (i) => callOf("room/1", "hang", [LARGE], `${i}`)),
    serve: () => ask(callOf("room/1", "read", [LARGE])),
  }),
  reads({ program, flood, ask }) {
    const get = program.store.get.bind(program.store);
    Object.assign(program.store, { get: (key: string) => (key === "slow" ? new Promise(() => {}) : get(key)) });
    return {
      take: (account) => flood(account, 100, () => ({ type: "get", key: "slow" })),
      serve: () => ask({ type: "get", key: "a" }),
    };
  },
  subscriptions: ({ flood, ask }) => ({
    take: (account) => flood(account, 21_000, () => subscribe("news")),
    serve: () => ask(subscribe("news")),
  }),
  subscriptionFeeds: ({ flood, ask }) => ({
    take: (account) => flood(account, 1_000, (i) => subscribe(`a/${account}/${i}`)),
    serve: () => ask(subscribe(`a/${HONEST}`)),
  }),
  watchFeeds: ({ flood, ask }) => ({
    take: (account) => flood(account, 1_000, (i) => ({ type: "watch", prefix: `a/${account}/${i}/`, isExact: false })),
    serve: () => ask({ type: "watch", prefix: `a/${HONEST}/`, isExact: false }),
  }),
  reportBytes: ({ flood, ask }) => ({
    take: (account) => flood(account, 2_000, () => subscribe(`room/${"€".repeat(160)}`, true)),
    serve: () => ask(subscribe("room/1", true)),
  }),
  actorsOfSubscriptions({ gateway }) {
    const feeds = new Feeds(
      { ...gateway.context, listen: () => new Promise(() => {}) },
      gateway.cluster,
      gateway.volatile,
    );
    const follower = { onlyKey: null, onValue: () => {}, onVolatile: () => {}, onActive: () => {}, onError: () => {} };
    const visit = async (user: string, i: number) =>
      feeds.follow("actor", `room/${user}-${i}`, { ...follower, subject: user })();
    return {
      async take(account) {
        for (let i = 0; (await outcomeOf(visit(account, i))) === "done"; i++);
      },
      serve: () => outcomeOf(visit(HONEST, 0)),
    };
  },
  buffers: ({ gateway, ask }) => ({
    async take(account) {
      for (const _ of numbers(10)) {
        const browser = await RawBrowser.open(gateway, tokenFor(account, ALL));
        browser.sendChunk(new Uint8Array(Uint32Array.of(MAX_REQUEST_BYTES).buffer));
        for (const _ of numbers(60)) browser.sendChunk(new Uint8Array(MAX_CHUNK_BYTES));
      }
    },
    serve: () => ask(callOf("room/1", "read", [LARGE])),
  }),
  gatewayRate: ({ program, open, ask }) => ({
    async take(account) {
      await program.put("large", new Uint8Array(MiB / 4));
      const browser = await open(account);
      for (const _ of numbers(REQUEST_WINDOW)) browser.start({ type: "get", key: "large" });
    },
    serve: () => ask({ type: "get", key: "a" }),
  }),
  volatileBytes({ gateway }) {
    const sent = new Set<string>();
    const sendVolatile = (_name: string, user: string) => new Promise<void>(() => sent.add(user));
    const actorTypes = { find: () => ({ volatile: true }) } as never;
    const sender = new VolatileMessages({ ...gateway, actorTypes, context: { ...gateway.context, sendVolatile } });
    const request = { type: "volatile", name: "room/1", tabId: "", value: encodeValue("x".repeat(4_000)) } as const;
    const send = async (subject: string): Promise<string> => {
      const user = await gateway.verifier.verify(tokenFor(subject, ALL));
      while (sender.admit(subject)) void sender.send(user, "", request);
      return sent.has(subject) ? "done" : "dropped";
    };
    return { take: send, serve: () => send(HONEST) };
  },
  calls: ({ call, run }) => ({
    take: (account) => void numbers(500).map(() => call(account, "hang")),
    serve: () => run("read"),
  }),
  callBytes: ({ call, run }) => ({
    // The calls wait behind the first, because `wait` does not interleave.
    take: (account) => void numbers(10).map(() => call(account, "wait", { args: encodeValue([LARGE]) }, account)),
    serve: () => run("read", [LARGE]),
  }),
  methodBytes: ({ call, run }) => ({
    async take(account) {
      for (const _ of numbers(5))
        await Promise.race([call(account, "hang", { args: encodeValue([OBJECTS]) }), sleep(500)]);
    },
    serve: () => run("read", [OBJECTS]),
  }),
  streams: ({ call, run }) => ({
    take: (account) => Promise.all(numbers(800).map(() => call(account, "follow"))),
    serve: () => run("follow"),
  }),
  streamBytes: ({ flood, run }) => ({
    take: (account) => flood(account, 64, (i) => callOf("room/1", "follow", i < 5 ? [OBJECTS] : [], `${i}`)),
    serve: () => run("follow", [OBJECTS]),
  }),
  unsavedResponses() {
    const [sequencer, actor] = [new CallSequencer(standardClock), Symbol()];
    const accept = (user: string, conversation: string, number: number): boolean => {
      const place = { position: number, firstOpen: 0, previous: number === 1 ? null : `${conversation}.${number - 1}` };
      const call = { ...CALL, user, conversation, number, place };
      return sequencer.accept(actor, call)?.recordRun(call, READ) !== undefined;
    };
    return {
      take(account) {
        for (const i of numbers(20)) for (const number of numbers(500)) accept(account, `${account} ${i}`, number + 1);
        accept(HONEST, `after ${account}`, 1);
      },
      serve: () => (accept(HONEST, "after eve9", 2) ? "done" : "moved"),
    };
  },
  actors() {
    const remote = new RemoteCalls({ ...realEnvironment, warn: () => {} }, async () => READ);
    const sender = { ...CALL, replyTo: "", body: new Uint8Array(), quotaBytes: QUOTA_BYTES };
    const visit = async (user: string, i: number) =>
      describe(await remote.handle({ ...CALL, user, conversation: user, name: `room/${user}-${i}` }, sender));
    return {
      async take(account) {
        for (let i = 0; (await visit(account, i)) === "done"; i++);
      },
      serve: () => visit(HONEST, 0),
    };
  },
  resultBytes: (scene) => saveUntilFull(scene, "add", 250_000),
  causedBytes: (scene) => saveUntilFull(scene, "addInside", 250_000),
  executorRate: ({ call, run, repeat }) => ({
    take: (account) => repeat(5, () => call(account, "download")),
    serve: () => run("read"),
  }),
  innerRate: ({ call, run, repeat }) => ({
    take: (account) => repeat(5, () => call(account, "downloadInside")),
    serve: () => run("downloadInside"),
  }),
  penalties: ({ call, run }) => ({
    // The calls have one conversation and falling numbers, so the cluster rejects all saves but the first.
    take: (account) =>
      Promise.all(
        numbers(50).map((i) => call(account, "add", { conversation: "one", number: 100 - i }, `${account}-${i}`)),
      ),
    serve: () => run("add"),
  }),
};

const withScene = (body: (scene: Scene) => Promise<void>): Promise<void> =>
  withObservedExecutor(
    room,
    async (executor) => {
      const gateway = new BrowserGateway(executor.program, { maxConnections: MAX_CONNECTIONS });
      const loops: Promise<void>[] = [];
      let hasEnded = false;
      const repeat: Scene["repeat"] = (intervalMs, action) => {
        const loop = async (): Promise<void> => {
          while (!hasEnded) await Promise.all([action(), sleep(intervalMs)]);
        };
        loops.push(loop());
      };
      const open: Scene["open"] = async (user) => {
        const browser = await RawBrowser.open(gateway, tokenFor(user, ALL));
        repeat(HEARTBEAT_MS, () => browser.send({ type: "heartbeat", needsResponse: false }));
        return browser;
      };
      await eventually("the gateway", () => gateway.isReady);
      try {
        await body({
          ...executor,
          gateway,
          open,
          async flood(user, count, create) {
            const browser = await open(user);
            for (let sent = 0, responses = -1; browser.responseCount > responses; await sleep(200)) {
              if (browser.outcomeOf(sent) === "BUSY") break;
              responses = browser.responseCount;
              while (sent < Math.min(count, responses + REQUEST_WINDOW)) browser.start(create(sent++));
            }
            return browser;
          },
          ask: async (request) => (await open(HONEST)).ask(request),
          run: async (method, args = []) => describe(await executor.call(HONEST, method, { args: encodeValue(args) })),
          repeat,
        });
      } finally {
        hasEnded = true;
        await Promise.all(loops);
      }
    },
    QUOTA_BYTES,
  );

for (const [limit, createAttack] of Object.entries(ATTACKS)) {
  test(`ten hostile accounts leave an honest user served: ${limit}`, () =>
    withScene(async (scene) => {
      const { take, serve } = createAttack(scene);
      for (const i of numbers(10)) await take(`eve${i}`);
      await sleep(2_000);
      assert.is(await Promise.race([serve(), sleep(SERVED_MS).then(() => "waiting")]), "done");
    }));
}

test("accounts that keep each other's feeds alive get no further feeds, and every user can join these feeds", () =>
  withScene(async ({ flood, ask }) => {
    const outcomes: (string | null)[] = [];
    for (const round of numbers(3)) {
      const create = (i: number): RawRequest => subscribe(`a/${round}/${i}`);
      const starter = await flood("starter", 1_000, create);
      outcomes.push(starter.outcomeOf(1));
      if (starter.outcomeOf(1) === "done") await flood(`keeper${round}`, 1_000, create);
      starter.close();
    }
    assert.equal(outcomes, ["done", "BUSY", "BUSY"]);
    assert.is((await flood("starter", 1, () => subscribe("a/0/0"))).outcomeOf(1), "done");
    assert.is(await ask(subscribe(`a/${HONEST}`)), "done");
  }));

test.run();
