/** Transactions in a real cluster stay atomic for reads and watches while the leader changes. */

import * as assert from "uvu/assert";
import { type Change, type Client, hasCode } from "../../src/client.ts";
import { type Nodes, withNodes } from "../support/nodes.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("node: transactions");

/** The sum of all accounts. */
const TOTAL = 1_000;

/** Transfers amounts from one key to another until `isOver`. Returns the number of acknowledged transactions. */
async function transferUntil(isOver: () => boolean, client: Client, from: string, to: string): Promise<number> {
  let acknowledged = 0;
  for (let by = 1; !isOver(); by = (by % 7) + 1) {
    try {
      await client.transaction({
        then: [
          { increment: from, by: -by },
          { increment: to, by },
        ],
      });
      acknowledged++;
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) throw error;
    }
  }
  return acknowledged;
}

/** Replaces both values if they have not changed since they were read, until `isOver`. Returns the number of successes. */
async function replaceUntil(isOver: () => boolean, client: Client): Promise<number> {
  let replaced = 0;
  while (!isOver()) {
    try {
      const { results } = await client.transaction({ then: [{ get: "c/1" }, { get: "c/2" }] });
      const [first = null, second = null] = results;
      assert.is(first?.value, second?.value);
      const value = String(Number(first?.value ?? 0) + 1);
      const { succeeded } = await client.transaction({
        if: [
          { key: "c/1", revision: first?.revision ?? 0 },
          { key: "c/2", revision: second?.revision ?? 0 },
        ],
        then: [
          { put: "c/1", value },
          { put: "c/2", value },
        ],
      });
      if (succeeded) replaced++;
    } catch (error) {
      if (!hasCode(error, "UNKNOWN_OUTCOME")) throw error;
    }
  }
  return replaced;
}

/** Returns the sum of all values after each transaction that the watch reports. */
async function sumsOf(watch: AsyncIterable<Change>): Promise<number[]> {
  const values = new Map<string, number>();
  const sums: number[] = [];
  for await (const change of watch) {
    if (change.key === "a/last") break;
    if (change.type === "put") values.set(change.key, Number(change.value));
    if (change.more !== true) sums.push([...values.values()].reduce((sum, one) => sum + one, 0));
  }
  return sums;
}

async function restartLeaders(cluster: Nodes, times: number): Promise<void> {
  for (let i = 0; i < times; i++) {
    const leader = await cluster.leader();
    await cluster.stop(leader);
    await cluster.leader();
    await cluster.startServer(leader);
  }
}

test("the sum of two accounts is constant for all readers and watchers while leaders change", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const [one, other, reader] = [await cluster.connect(), await cluster.connect(), await cluster.connect()];
    const { revision } = await one.transaction({
      then: [
        { put: "a/1", value: TOTAL },
        { put: "a/2", value: 0 },
      ],
    });
    const watched = sumsOf(reader.watchPrefix("a/", { fromRevision: revision - 1 }));
    watched.catch(() => {}); // Another failure should be reported first.
    let isOver = false;
    const isDone = (): boolean => isOver;
    const work = [
      transferUntil(isDone, one, "a/1", "a/2"),
      transferUntil(isDone, other, "a/2", "a/1"),
      replaceUntil(isDone, one),
      replaceUntil(isDone, other),
    ];
    const readUntilOver = async (): Promise<number> => {
      let times = 0;
      for (; !isOver; times++) {
        const { entries } = await reader.list("a/", { consistency: "stale" });
        if (entries.length > 0)
          assert.is(
            entries.reduce((sum, { value }) => sum + Number(value), 0),
            TOTAL,
          );
      }
      return times;
    };
    const reading = readUntilOver();
    await restartLeaders(cluster, 2);
    isOver = true;
    const [given = 0, back = 0, mine = 0, theirs = 0, read = 0] = await Promise.all([...work, reading]);
    // One of the two clients may always be faster.
    assert.ok(given > 0 && back > 0 && mine + theirs > 0 && read > 0);
    const replaced = Number((await reader.get("c/1"))?.value);
    assert.ok(replaced >= mine + theirs, "each acknowledged transaction has taken effect once");
    await reader.put("a/last", "");
    const sums = await watched;
    assert.ok(sums.length >= given + back);
    assert.ok(sums.every((sum) => sum === TOTAL));
  }));

test.run();
