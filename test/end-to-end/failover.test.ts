/** Clients while processes are killed, paused and restarted. */

// @long

import { rmSync } from "node:fs";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { ConclaveError } from "../../src/client.ts";
import { suite } from "../support/suite.ts";
import { type Cluster, LONG_TIMEOUTS, leaderOf, POLL_MS, untilMembers, withCluster } from "./cluster.ts";

const test = suite("end-to-end: failover");

/** The error code of a call, or "" if it succeeds. */
const codeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => "",
    (error) => (error instanceof ConclaveError ? error.code : String(error)),
  );

test.slow("a cluster elects a leader and executes all commands of the key-value store", () =>
  withCluster(4, async (cluster) => {
    const client = await cluster.client();
    await client.put("greeting", "hello");
    assert.is((await client.get("greeting"))?.value, "hello");
    assert.is((await client.increment("visits", 41)).value, 41);
    assert.is((await client.increment("visits")).value, 42);
    assert.ok((await client.cas("greeting", { value: "hello" }, "bye")).swapped);
    assert.not((await client.cas("greeting", { value: "hello" }, "again")).swapped);
    await client.append("greeting", "!");
    const { entries } = await client.list("");
    assert.equal(
      entries.map(({ key, value }) => [key, value]),
      [
        ["greeting", "bye!"],
        ["visits", 42],
      ],
    );
    await client.delete("visits");
    assert.is(await client.get("visits"), null);
  }),
);

test.slow("after the leader is killed, another node accepts writes, and no acknowledged write is lost", () =>
  withCluster(4, async (cluster) => {
    const client = await cluster.client();
    await client.put("before", "1");
    const killed = await leaderOf(client);
    await cluster.node(killed).kill("SIGKILL");
    await client.put("after", "2");
    assert.is((await client.get("before"))?.value, "1");
    assert.is.not(await leaderOf(client, (id) => id !== killed), killed);
  }),
);

test.slow("a watch delivers every acknowledged write once and in order while leaders are killed", () =>
  withCluster(3, async (cluster) => {
    const [writer, reader] = [await cluster.client(), await cluster.client()];
    const seen = (async () => {
      const keys: string[] = [];
      for await (const { key } of reader.watchPrefix("", { fromRevision: 1 }))
        if (keys.push(key) && key === "last") break;
      return keys;
    })();
    const written: string[] = [];
    for (let i = 0; i < 60; i++) {
      if (i % 20 === 10) await cluster.node(await leaderOf(writer)).kill("SIGKILL");
      if (i % 20 === 19) for (const [id, node] of cluster.nodes) if (node.isOver) await cluster.startNode(id);
      const code = await codeOf(writer.put(`${i}`, ""));
      assert.ok(code === "" || code === "UNKNOWN_OUTCOME", code);
      if (code === "") written.push(`${i}`);
    }
    await writer.put("last", "");
    const keys = await seen;
    assert.is(new Set(keys).size, keys.length);
    const acknowledged = new Set([...written, "last"]);
    assert.equal(
      keys.filter((key) => acknowledged.has(key)),
      [...acknowledged],
    );
  }),
);

test.slow(
  "without a majority, writes fail and stale reads succeed; once there is a majority again, writes succeed",
  () =>
    withCluster(4, async (cluster) => {
      const client = await cluster.client();
      await client.put("a", "1");
      const leader = await leaderOf(client);
      const [first = "", second = ""] = cluster.ids.filter((id) => id !== leader);
      await Promise.all([first, second].map((id) => cluster.node(id).kill("SIGKILL")));

      const code = await codeOf(client.put("b", "2", { timeoutMs: 1_500 }));
      assert.ok(["UNKNOWN_OUTCOME", "NO_LEADER", "TIMEOUT", "BUSY"].includes(code), `the write ended with "${code}"`);
      assert.is((await client.get("a", { consistency: "stale" }))?.value, "1");
      const linearizable = await codeOf(client.get("a", { timeoutMs: 500 }));
      assert.ok(["NO_LEADER", "TIMEOUT"].includes(linearizable), `the read ended with "${linearizable}"`);

      await cluster.startNode(first);
      await client.put("c", "3");
      assert.is((await client.get("c"))?.value, "3");
    }),
);

test.slow(
  "after all nodes are killed and restarted, the store contains every acknowledged write, and no value that was not written",
  () =>
    withCluster(3, async (cluster) => {
      const writer = await cluster.client();
      const acknowledged = new Set<number>();
      const writes = Array.from({ length: 2_000 }, async (_, i) => {
        await writer.put(`key${i}`, `value${i}`);
        acknowledged.add(i);
        // Kills all nodes after half of the writes.
        if (acknowledged.size === 1_000) for (const node of cluster.nodes.values()) process.kill(node.pid, "SIGKILL");
      });
      const all = Promise.allSettled(writes);
      await Promise.all([...cluster.nodes.values()].map((node) => node.exited));
      await Promise.all(cluster.ids.map((id) => cluster.startNode(id)));
      await all;
      assert.ok(acknowledged.size >= 1_000);
      const reader = await cluster.client();
      const { entries, more } = await reader.list("", { limit: 10_000 });
      assert.not(more);
      const found = new Map(entries.map(({ key, value }) => [key, value]));
      for (const i of acknowledged) assert.is(found.get(`key${i}`), `value${i}`, `key${i} was acknowledged`);
      for (const [key, value] of found)
        assert.is(key.replace(/^key(?=\d+$)/, "value"), value, `${key} has the value that was written`);
      assert.ok(found.size <= writes.length);
    }),
);

test.slow("writes continue while the directory stops and restarts", () =>
  withCluster(3, async (cluster) => {
    const client = await cluster.client();
    await client.put("k", "0");
    let acknowledged = 0;
    let isWriting = true;
    const writer = (async () => {
      for (let i = 1; isWriting; i++) {
        await client.put("k", String(i));
        acknowledged = i;
      }
    })();
    const untilMoreWrites = async (): Promise<void> => {
      const target = acknowledged + 50;
      while (acknowledged < target) await Promise.race([writer, sleep(POLL_MS)]);
    };
    await untilMoreWrites();
    await cluster.directory?.kill("SIGTERM");
    await untilMoreWrites();
    await cluster.startDirectory();
    for (const id of cluster.ids) {
      await cluster.directory?.line(({ type, name }) => type === "member-registered" && name === id);
    }
    await cluster.directory?.line(({ type }) => type === "leader-announced");
    await untilMoreWrites();
    isWriting = false;
    await writer;
    const reader = await cluster.client();
    assert.is((await reader.get("k"))?.value, String(acknowledged));
  }),
);

test.full("without the directory, clients find the next leader through the nodes", () =>
  withCluster(3, async (cluster) => {
    const client = await cluster.client();
    await client.put("k", "1");
    const leader = await leaderOf(client);
    await cluster.directory?.kill("SIGKILL");
    await cluster.node(leader).kill("SIGKILL");
    await client.put("k", "2");
    assert.is((await client.get("k"))?.value, "2");
  }),
);

test.full("a leader that is paused for longer than the election timeout follows the new leader when it continues", () =>
  withCluster(3, async (cluster) => {
    const client = await cluster.client();
    await client.put("k", "1");
    const paused = await leaderOf(client);
    const node = cluster.node(paused);
    const linesBefore = node.lines.length;
    process.kill(node.pid, "SIGSTOP");
    await client.put("k", "2");
    const next = await leaderOf(client, (id) => id !== paused);
    const nextTerm = client.leader?.term ?? Number.POSITIVE_INFINITY;
    process.kill(node.pid, "SIGCONT");
    // On a busy host, the new leader may have been replaced as well.
    await node.line(
      ({ type, leader, term }) => type === "following" && (leader === next || Number(term) > nextTerm),
      linesBefore,
    );
    await client.put("k", "3");
    // Its replicated state catches up, and contains no other writes.
    let value: unknown;
    do {
      value = (await client.get("k", { consistency: "stale", node: paused }))?.value;
      assert.ok(["1", "2", "3"].includes(String(value)));
    } while (value !== "3");
  }),
);

test.slow("a leader that receives SIGTERM transfers its leadership before it stops", () =>
  withCluster(
    3,
    async (cluster) => {
      const client = await cluster.client();
      await client.put("k", "1");
      const leader = await leaderOf(client);
      const node = cluster.node(leader);
      await node.kill("SIGTERM");
      assert.ok(node.lines.some(({ type, reason }) => type === "stepped-down" && reason === "transferred"));
      assert.is((await node.exited).code, 0);
      await client.put("k", "2");
    },
    LONG_TIMEOUTS,
  ),
);

test.full("a restarted node catches up without causing an election", () =>
  withCluster(
    3,
    async (cluster) => {
      const client = await cluster.client();
      await client.put("k", "1");
      const leader = await leaderOf(client);
      const restarted = cluster.ids.find((id) => id !== leader) ?? "";
      await cluster.node(restarted).kill("SIGKILL");
      await Promise.all(Array.from({ length: 500 }, (_, i) => client.put(`k${i}`, "x")));
      const linesBefore = cluster.node(leader).lines.length;
      await cluster.startNode(restarted);
      await cluster.node(leader).line(({ type, peer }) => type === "link-up" && peer === restarted, linesBefore);
      while ((await client.get("k499", { consistency: "stale", node: restarted }))?.value !== "x") await sleep(POLL_MS);
      assert.is(client.leader?.id, leader);
    },
    LONG_TIMEOUTS,
  ),
);

test.full("a node that has lost its data joins again under the same name, and receives all data", () =>
  withCluster(3, async (cluster) => {
    const client = await cluster.client();
    await client.put("k", "1");
    const leader = await leaderOf(client);
    const wiped = cluster.ids.find((id) => id !== leader) ?? "";
    const before = (await client.cluster.members()).find(({ id }) => id === wiped);
    await cluster.node(wiped).kill("SIGKILL");
    wipe(cluster, wiped);
    const node = await cluster.startNode(wiped);
    await node.line(({ type }) => type === "unrecognized");
    await untilMembers(client, (members) => {
      const member = members.find(({ id }) => id === wiped);
      return member?.role === "voter" && member.incarnation !== before?.incarnation;
    });
    assert.ok(!node.lines.some(({ type }) => type === "admitted"), "it did not vote before it was a member again");
    assert.is((await client.get("k", { node: wiped }))?.value, "1");
  }),
);

const wipe = (cluster: Cluster, id: string): void => rmSync(path.join(cluster.dataDir, id), { recursive: true });

test.full(
  "a command that is retried across ten failovers is applied once",
  () =>
    withCluster(3, async (cluster) => {
      const client = await cluster.client();
      let isWriting = true;
      let acknowledged = 0;
      const writer = (async () => {
        while (isWriting) {
          await Promise.all(Array.from({ length: 10 }, () => client.increment("counter")));
          acknowledged += 10;
        }
      })();
      for (let round = 0; round < 10; round++) {
        const leader = await leaderOf(client);
        await cluster.node(leader).kill("SIGKILL");
        await leaderOf(client, (id) => id !== leader);
        await cluster.startNode(leader);
        const before = acknowledged;
        while (acknowledged === before) await sleep(POLL_MS);
      }
      isWriting = false;
      await writer;
      assert.is((await client.get("counter"))?.value, acknowledged);
    }),
  { timeoutMs: 60_000 },
);

test.run();
