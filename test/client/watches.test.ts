/** Watches: they return every change once and in order, whichever nodes serve them. */

import * as assert from "uvu/assert";
import { ClientCore } from "../../src/client/client-core.ts";
import type { WatchSource } from "../../src/client/watches.ts";
import { type Change, type Client, ConclaveError } from "../../src/client.ts";
import { KeyValueClient } from "../../src/features/key-value/client.ts";
import { encodeQuery, type KeyValueQuery } from "../../src/features/key-value/commands.ts";
import { encodeChanges } from "../../src/features/key-value/responses.ts";
import { createClientEnvironment } from "../../src/os/client-environment.ts";
import { codeOf } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { TurnCounter } from "../support/turn-counter.ts";
import { sleep } from "../support/virtual-time.ts";
import { type FakeNode, failing, once, type Poll, scriptedError, silent, times, withFakes } from "./fakes.ts";

type Watch = AsyncIterator<Change>;

const test = virtualSuite("client: watches");

/** Formats a change: `+a=1 @2` for a put, `-a @3` for a deletion. */
const format = (change: Change): string =>
  change.type === "put" ? `+${change.key}=${change.value} @${change.revision}` : `-${change.key} @${change.revision}`;

/** Reads a number of changes. */
async function take(watch: Watch, count: number): Promise<string[]> {
  const changes: string[] = [];
  while (changes.length < count) {
    const { done, value } = await watch.next();
    if (done === true) break;
    changes.push(format(value));
  }
  return changes;
}

async function putAll(client: Client, ...keys: readonly string[]): Promise<void> {
  for (const key of keys) await client.put(key, key);
}

const fromOf = ({ query }: { readonly query: KeyValueQuery }): number =>
  query.op === "changes" ? query.fromRevision : -1;

test("a watch returns the changes of keys with the prefix in order, from the requested revision on", () =>
  withFakes(async ({ client }) => {
    const writer = await client();
    await putAll(writer, "a1", "b", "a2");
    await writer.delete("a1");
    const watch = writer.watchPrefix("a", { fromRevision: 2 });
    assert.equal(await take(watch, 2), ["+a2=a2 @3", "-a1 @4"]);
    const later = take(watch, 1);
    await putAll(writer, "b", "a3");
    assert.equal(await later, ["+a3=a3 @6"]);
  }));

test("by default a watch starts with the first command that its client sends after the call", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await putAll(writer, "before");
    // Commands have to wait until the response to this read says where the watch starts.
    const reading = Promise.withResolvers<void>();
    n1.readScript = [
      once((read, responder) => {
        void reading.promise.then(() => n1.serve(read, responder));
      }),
    ];
    const watch = writer.watchPrefix("");
    const put = writer.put("after", "1");
    await n1.reads.first(1);
    assert.is(n1.batches.all.length, 1, "the command waits");
    reading.resolve();
    assert.equal(await take(watch, 1), ["+after=1 @2"]);
    await put;
    assert.is(n1.reads.all[0]?.consistency, "linearizable");
  }));

test("a command does not wait for the start of a later watch", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await putAll(writer, "before");
    n1.readScript = [silent];
    const put = writer.put("a", "1");
    writer.watchPrefix("");
    assert.equal(await put, { revision: 2 });
  }));

test("commands no longer wait for the start of a watch that has ended", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client({ nodes: [n1.url] });
    await putAll(writer, "before");
    n1.readScript = [silent];
    const watch = writer.watchPrefix("");
    const put = writer.put("after", "1");
    await n1.reads.first(1);
    const next = watch.next();
    await watch.return?.();
    assert.is((await next).done, true);
    assert.equal(await put, { revision: 2 });
  }));

test("the request for the start of a watch is sent again until it gets a response", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await putAll(writer, "before");
    n1.readScript = [failing(scriptedError("NOT_LEADER")), failing(scriptedError("BUSY"))];
    const watch = writer.watchPrefix("");
    const change = take(watch, 1);
    await putAll(writer, "after");
    assert.equal(await change, ["+after=after @2"]);
  }));

test("a watch reads from the leader, and continues with another node if the leader stops", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const writer = await client();
    await putAll(writer, "a", "b");
    const watch = writer.watchPrefix("", { fromRevision: 1 });
    assert.equal(await take(watch, 2), ["+a=a @1", "+b=b @2"]);
    assert.is(n2.polls.all.length, 0);
    const later = take(watch, 2);
    await n1.polls.first(2);
    await n1.stop();
    for (const node of [n2]) node.push(n2.leading(2));
    await putAll(writer, "c", "d");
    assert.equal(await later, ["+c=c @3", "+d=d @4"]);
    assert.is(fromOf(n2.polls.all[0] ?? never()), 3);
  }));

test("a watch leaves a leader that hangs as soon as the next one is connected", () =>
  withFakes(async ({ client, directory, n1, n2 }) => {
    const writer = await client();
    await putAll(writer, "a");
    const watch = writer.watchPrefix("", { fromRevision: 1 });
    await take(watch, 1);
    n1.pollScript = [silent];
    const later = take(watch, 1);
    await n1.polls.first(2);
    for (const source of [n2, directory]) source.push(n2.leading(2));
    await putAll(writer, "b");
    assert.equal([await later, n1.polls.all.length], [["+b=b @2"], 2]);
  }));

const never = (): never => {
  throw new Error("there was no poll");
};

for (const code of ["BUSY", "NO_LEADER", "MACHINE_FAILED", "BAD_MESSAGE", "UNKNOWN_ACTOR"] as const) {
  test(`a watch continues with another node if the first one responds with ${code}`, () =>
    withFakes(async ({ client, n1, n2 }) => {
      const writer = await client();
      await putAll(writer, "a");
      n1.pollScript = [times(Number.POSITIVE_INFINITY, (_poll, responder) => responder.fail(scriptedError(code)))];
      assert.equal(await take(writer.watchPrefix("", { fromRevision: 1 }), 1), ["+a=a @1"]);
      assert.is(n2.polls.all.length, 1);
    }));
}

test("if a node does not respond, a watch cancels its poll and continues with another node", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const writer = await client();
    await putAll(writer, "a");
    n1.pollScript = [silent];
    const watch = writer.watchPrefix("", { fromRevision: 1 });
    assert.equal(await take(watch, 1), ["+a=a @1"]);
    assert.equal([n1.polls.all.length, n2.polls.all.length], [1, 1]);
    assert.equal(await n1.pollsEnded.first(1), [n1.polls.all[0]?.id]);
    // The next poll goes to the node that responded.
    const later = take(watch, 1);
    await n2.polls.first(2);
    await putAll(writer, "b");
    assert.equal(await later, ["+b=b @2"]);
    assert.is(n1.polls.all.length, 1);
  }));

test("a watch retries until a node responds, and misses no change", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const writer = await client();
    const refusing = times(3, (_poll: Poll, responder) => responder.fail(scriptedError("NO_LEADER")));
    n1.pollScript = [refusing];
    n2.pollScript = [refusing];
    const change = take(writer.watchPrefix("", { fromRevision: 1 }), 1);
    await putAll(writer, "a");
    assert.equal(await change, ["+a=a @1"]);
    assert.is(n1.polls.all.length + n2.polls.all.length, 4);
  }));

for (const [role, id, options, longMs] of [
  ["the leader", "n1", {}, 60_000],
  ["a follower", "n2", { node: "n2" }, 10_000],
] as const) {
  test(`after its first response, ${role} may wait ${longMs} ms for the next changes`, () =>
    withFakes(async ({ client, [id]: node }) => {
      const writer = await client();
      await putAll(writer, "other");
      node.pollScript = [times(3, (_poll, responder) => responder.ok({ type: "polled", result: null }))];
      const change = take(writer.watchPrefix("a", { fromRevision: 1, ...options }), 1);
      await node.polls.first(4);
      await putAll(writer, "a");
      assert.equal(await change, ["+a=a @2"]);
      assert.equal(
        node.polls.all.map(({ waitMs }) => waitMs),
        [500, longMs, longMs, longMs],
      );
    }));
}

test("a watch continues after the changes of other keys, so that no node searches them twice", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    const page = encodeChanges({ type: "changes", changes: [], nextRevision: 1_000 });
    n1.pollScript = [once((_poll, responder) => responder.ok({ type: "polled", result: page }))];
    const watch = writer.watchPrefix("a", { fromRevision: 1 });
    const ended = codeOf(watch.next());
    assert.equal((await n1.polls.first(2)).map(fromOf), [1, 1_000]);
    await writer.close();
    assert.is(await ended, "CLOSED");
  }));

test("a watch with `node` asks only that node", () =>
  withFakes(async ({ client, n1, n2 }) => {
    const writer = await client();
    await putAll(writer, "a");
    n2.pollScript = [failing(scriptedError("BUSY"))];
    assert.equal(await take(writer.watchPrefix("", { fromRevision: 1, node: "n2" }), 1), ["+a=a @1"]);
    assert.equal([n1.polls.all.length, n2.polls.all.length], [0, 2]);
  }));

test("a watch ends with COMPACTED and the first available revision if its next change is no longer kept", () =>
  withFakes(
    async ({ client }) => {
      const writer = await client();
      await putAll(writer, "a", "b", "c", "d");
      const watch = writer.watchPrefix("", { fromRevision: 2 });
      const error = await watch.next().catch((thrown: unknown) => thrown);
      assert.ok(error instanceof ConclaveError && error.code === "COMPACTED");
      assert.equal(error.details, { firstRevision: 3 });
      assert.is((await watch.next()).done, true, "the watch has ended");
      assert.equal(await take(writer.watchPrefix("", { fromRevision: 3 }), 2), ["+c=c @3", "+d=d @4"]);
    },
    { maxCount: 2, maxBytes: 1_000 },
  ));

test("a watch continues from the revision of a progress message, although its open poll is compacted", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await putAll(writer, "b", "b", "a");
    const result = encodeChanges({ type: "compacted", firstRevision: 2 });
    n1.pollScript.push(
      once(({ id }, responder) => {
        n1.tell({ type: "progress", polls: [[id, 3]] });
        void sleep(10).then(() => responder.ok({ type: "polled", result }));
      }),
    );
    assert.equal(await take(writer.watchPrefix("a", { fromRevision: 1 }), 1), ["+a=a @3"]);
    assert.equal(n1.polls.all.map(fromOf), [1, 3]);
  }));

test("a watch whose consumer is busy goes on polling, and requests each page once", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await Promise.all(Array.from({ length: 1_500 }, (_, i) => writer.put(`k${i}`, "")));
    const watch = writer.watchPrefix("", { fromRevision: 1 });
    await take(watch, 1);
    await n1.polls.first(3);
    await take(watch, 1_499);
    assert.equal(n1.polls.all.map(fromOf), [1, 1_001, 1_501]);
  }));

test("watches that are not read keep at most 1,024 polls open, and a watch that is read still gets one", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await putAll(writer, "a");
    const unread = Array.from({ length: 1_030 }, (_, i) => writer.watch(`orders/${i}`, { fromRevision: 2 }));
    await n1.polls.first(unread.length);
    assert.is(n1.polls.all.filter(({ waitMs }) => waitMs > 0).length, 1_024);
    const [changes] = await Promise.all([take(writer.watch("b"), 1), putAll(writer, "b")]);
    assert.equal(changes, ["+b=b @2"]);
    await Promise.all(unread.map((watch) => watch.return?.()));
  }));

test("watches of the same prefix share their polls, and each gets its own copy of a value", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    const reads = Array.from({ length: 10 }, async () => {
      const { value: change } = await writer.watchPrefix("a", { fromRevision: 1 }).next();
      return change.value[0]++;
    });
    await writer.put("a", Uint8Array.of(7));
    assert.equal(await Promise.all(reads), Array(10).fill(7));
    assert.is(n1.polls.all.length, 1);
  }));

test("watches of different prefixes or nodes do not share a poll", () =>
  withFakes(async ({ client, n2 }) => {
    const writer = await client();
    await putAll(writer, "a", "b");
    const read = (prefix: string, options = {}) => take(writer.watchPrefix(prefix, { fromRevision: 1, ...options }), 1);
    const changes = await Promise.all([read("a"), read("b"), read("a", { node: "n2" })]);
    assert.equal(changes.flat(), ["+a=a @1", "+b=b @2", "+a=a @1"]);
    assert.is(n2.polls.all.length, 1);
  }));

test("a slow watch does not delay another watch, and shares its polls", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    const [fast, slow] = [writer.watchPrefix(""), writer.watchPrefix("")];
    await Promise.all([take(fast, 1), take(slow, 1), putAll(writer, "a")]);
    for (const key of ["b", "c"]) await Promise.all([take(fast, 1), putAll(writer, key)]);
    assert.equal(await take(slow, 2), ["+b=b @2", "+c=c @3"]);
    await Promise.all([take(fast, 1), take(slow, 1), putAll(writer, "d")]);
    assert.equal(n1.polls.all.map(fromOf).slice(0, 4), [1, 2, 3, 4]);
  }));

test("a shared poll continues when the watch that has started it ends, and is cancelled with its last watch", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    const [first, second] = [writer.watchPrefix(""), writer.watchPrefix("")];
    const reads = Promise.all([take(first, 2), take(second, 2)]);
    await n1.polls.first(1);
    await first.return?.();
    await putAll(writer, "a");
    await n1.polls.first(2);
    void second.return?.();
    const later = take(writer.watchPrefix("", { fromRevision: 2 }), 1);
    await putAll(writer, "b");
    assert.equal([...(await reads), await later], [[], ["+a=a @1"], ["+b=b @2"]]);
    assert.equal(n1.pollsEnded.all, [2]);
  }));

test("a watch requests smaller pages if one does not fit into a message", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await putAll(writer, "a", "b", "c", "d");
    n1.pollScript = [
      (poll, responder) => {
        if (poll.query.op === "changes" && poll.query.limit > 2) responder.fail(scriptedError("RESPONSE_TOO_LARGE"));
        else n1.respondToPoll(poll, responder);
        return true;
      },
    ];
    assert.is((await take(writer.watchPrefix("", { fromRevision: 1 }), 4)).length, 4);
    n1.pollScript = [
      times(Number.POSITIVE_INFINITY, (_poll, responder) => responder.fail(scriptedError("RESPONSE_TOO_LARGE"))),
    ];
    const alone = await client({ nodes: [n1.url] });
    assert.is(await codeOf(alone.watchPrefix("", { fromRevision: 1, node: "n1" }).next()), "RESPONSE_TOO_LARGE");
  }));

/** Ends a watch while its poll waits at the node. Returns the result of its `next`. */
async function endedBy(act: (fakes: { watch: Watch; abort: AbortController; client: Client }) => unknown) {
  let outcome: unknown;
  let ended: readonly number[] = [];
  await withFakes(async ({ client, n1 }) => {
    const reader = await client();
    await putAll(reader, "a");
    const abort = new AbortController();
    const watch = reader.watchPrefix("", { fromRevision: 2, signal: abort.signal });
    const next = watch.next().then(
      ({ done }) => (done === true ? "done" : "a change"),
      (error: unknown) => (error instanceof ConclaveError ? error.code : error),
    );
    await n1.polls.first(1);
    await act({ watch, abort, client: reader });
    outcome = await next;
    assert.is((await watch.next()).done, true);
    // A closed client has no link to cancel its poll.
    if (outcome !== "CLOSED") ended = await n1.pollsEnded.first(1);
    else ended = [1];
    assert.is(ended.length, 1);
  });
  return outcome;
}

test("`return` ends a watch and cancels its poll", async () =>
  assert.is(await endedBy(({ watch }) => watch.return?.()), "done"));

test("a watch ends with ABORTED when its signal is aborted", async () =>
  assert.is(await endedBy(({ abort }) => abort.abort()), "ABORTED"));

test("a watch ends with CLOSED when its client is closed", async () =>
  assert.is(await endedBy(({ client }) => client.close()), "CLOSED"));

test("a watch sends no polls after `break`", () =>
  withFakes(async ({ client, n1 }) => {
    const writer = await client();
    await putAll(writer, "a", "b");
    for await (const change of writer.watchPrefix("", { fromRevision: 1 })) {
      assert.is(format(change), "+a=a @1");
      break;
    }
    await putAll(writer, "c");
    assert.is(n1.polls.all.length, 1);
  }));

test("a watch that was aborted or closed before its first `next` ends with ABORTED or CLOSED", () =>
  withFakes(async ({ client }) => {
    const reader = await client();
    assert.is(await codeOf(reader.watchPrefix("", { signal: AbortSignal.abort() }).next()), "ABORTED");
    const [started, starting] = [reader.watchPrefix("", { fromRevision: 1 }), reader.watchPrefix("")];
    await reader.close();
    assert.is(await codeOf(started.next()), "CLOSED");
    assert.is(await codeOf(starting.next()), "CLOSED");
    assert.is(await codeOf(reader.watchPrefix("").next()), "CLOSED");
  }));

test("an aborted watch does not return the other changes of its last page", () =>
  withFakes(async ({ client }) => {
    const writer = await client();
    await putAll(writer, "a", "b");
    const abort = new AbortController();
    const watch = writer.watchPrefix("", { fromRevision: 1, signal: abort.signal });
    await watch.next();
    abort.abort();
    assert.is(await codeOf(watch.next()), "ABORTED");
  }));

/** Responds to the next poll with these bytes. */
const respondToPollWith = (node: FakeNode, result: Uint8Array): void => {
  node.pollScript = [once((_poll, responder) => responder.ok({ type: "polled", result }))];
};

const change = (revision: number): Change<string> => ({ type: "put", key: "x", value: "", revision });

for (const [what, result] of [
  ["a malformed page", Uint8Array.of(9)],
  ["changes in the wrong order", encodeChanges({ type: "changes", changes: [change(5), change(4)], nextRevision: 6 })],
  ["changes before the requested revision", encodeChanges({ type: "changes", changes: [change(1)], nextRevision: 2 })],
  ["a next revision before the requested one", encodeChanges({ type: "changes", changes: [], nextRevision: 1 })],
] as const) {
  test(`a watch continues with another node if the first one responds with ${what}`, () =>
    withFakes(async ({ client, n1, n2 }) => {
      const writer = await client();
      await putAll(writer, "a", "b");
      respondToPollWith(n1, result);
      assert.equal(await take(writer.watchPrefix("", { fromRevision: 2 }), 1), ["+b=b @2"]);
      assert.equal([n1.polls.all.length, n2.polls.all.length], [1, 1]);
    }));
}

test("many watches start over several turns, and a later command waits until all of them have started", () =>
  withFakes(async ({ directory }) => {
    const core = new ClientCore({ directories: [directory.url] }, await createClientEnvironment({}), {});
    const store = new KeyValueClient(core, {});
    await store.put("before", 1);
    const starts = new TurnCounter();
    const source: WatchSource<never> = {
      id: "quiet",
      newestQuery: encodeQuery({ op: "get", key: "quiet" }),
      newest: () => {
        starts.add();
        return 1;
      },
      query: (fromRevision, limit) =>
        encodeQuery({ op: "changes", prefix: "quiet", isExact: true, fromRevision, limit }),
      read: () => ({ type: "changes", changes: [], nextRevision: 3 }),
    };
    const watches = Array.from({ length: 2_000 }, () => core.watch(source, {}));
    await store.put("after", 1);
    const startedCount = starts.total;
    await core.close();
    assert.is(startedCount, watches.length);
    assert.ok(starts.maxPerTurn <= 1_000, `${starts.maxPerTurn} watches started in one turn`);
  }));

test("one signal ends many watches over several turns, and none of them returns a change after the abort", () =>
  withFakes(async ({ client }) => {
    const writer = await client();
    await putAll(writer, "a1", "a2");
    const controller = new AbortController();
    const open = (prefix: string): Watch => writer.watchPrefix(prefix, { fromRevision: 1, signal: controller.signal });
    const quiet = Array.from({ length: 1_000 }, () => open("b"));
    let ended = 0;
    const ends = quiet.map((watch) => codeOf(watch.next()).finally(() => ended++));
    const busy = open("a");
    assert.equal(await take(busy, 1), ["+a1=a1 @1"]);
    controller.abort();
    assert.is(await codeOf(busy.next()), "ABORTED");
    await ends[0];
    assert.ok(ended < 500, `${ended} watches have ended in one turn`);
    assert.equal([...new Set(await Promise.all(ends))], ["ABORTED"]);
  }));

test("many watches end with the error of their signal, even if the client is closed right after the abort", () =>
  withFakes(async ({ client }) => {
    const reader = await client();
    const controller = new AbortController();
    const options = { fromRevision: 1, signal: controller.signal };
    const ends = Array.from({ length: 1_000 }, () => codeOf(reader.watch("a", options).next()));
    await Promise.resolve(); // Most watches now wait for the turn of their first poll.
    controller.abort();
    await reader.close();
    assert.equal([...new Set(await Promise.all(ends))], ["ABORTED"]);
  }));

test("each of many watches of one key gets its own bytes, even if the earlier watches have changed theirs", () =>
  withFakes(async ({ client }) => {
    const writer = await client();
    const firstBytes = Array.from({ length: 1_000 }, async () => {
      for await (const change of writer.watch<Uint8Array>("a", { fromRevision: 1 })) {
        if (change.type === "put") return change.value.fill((change.value[0] ?? 0) + 1)[0];
      }
      return null;
    });
    await sleep(100);
    await writer.put("a", new Uint8Array(1));
    assert.equal([...new Set(await Promise.all(firstBytes))], [1]);
  }));

test("`watch` throws at once if an argument is invalid", () =>
  withFakes(async ({ client }) => {
    const reader = await client();
    for (const fromRevision of [0, -1, 1.5, 2 ** 53]) {
      assert.throws(() => reader.watchPrefix("", { fromRevision }), /fromRevision must be/);
    }
    assert.throws(() => reader.watchPrefix("\ud800"), /lone surrogates/);
    assert.throws(() => reader.watchPrefix("k".repeat(2_000)), /2000 bytes/);
  }));

test.run();
