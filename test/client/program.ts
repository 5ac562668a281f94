/** Programs for `process.test.ts`, which runs each in a process of its own, because it may hang or crash. */

import * as assert from "uvu/assert";
import { codeOf } from "../support/network.ts";
import { skipStalls } from "../support/steady-clock.ts";
import { type Fakes, silent, withFakes } from "./fakes.ts";

const PROGRAMS: Readonly<Record<string, (fakes: Fakes) => Promise<unknown>>> = {
  /** Closes a client while calls of every kind are open. */
  "close-and-exit": async ({ client, n1, n2, directory, unusedUrl }) => {
    const open = await client({ directories: [directory.url, unusedUrl], nodes: [n1.url, n2.url] });
    await open.put("a", "1");
    open.on("leader", () => {});
    n1.commandScript = [silent];
    n1.readScript = [silent];
    n2.readScript = [silent];
    const hour = { timeoutMs: 3_600_000 };
    const calls = [
      open.put("b", "1", hour),
      open.get("a", hour),
      open.get("a", { ...hour, consistency: "stale" }),
      open.get("a", { ...hour, consistency: "stale", node: "unknown" }),
    ].map(codeOf);
    await n1.batches.first(2);
    await open.close();
    return Promise.all(calls);
  },
  "too-large-for-any-message": async ({ client, n1 }) => {
    const large = await client({ nodes: [n1.url], maxValueBytes: 3_000_000, maxMessageBytes: 1_000_000 });
    await large.put("a", "1");
    const code = await codeOf(large.put("k", new Uint8Array(2_000_000), { timeoutMs: 1_000 }));
    await large.put("b", "1");
    return code;
  },
  "listener-throws": async ({ client }) => {
    const thrown = Promise.withResolvers<string>();
    process.on("uncaughtException", (error) => thrown.resolve(error.message));
    const follower = await client();
    follower.on("leader", () => {
      throw new Error("it broke");
    });
    const reached = new Promise<string>((resolve) => {
      follower.on("leader", (leader) => resolve(leader?.id ?? ""));
    });
    return [await reached, await thrown.promise];
  },
  "invalid-member": async ({ client, n1, directory }) => {
    directory.members.unshift({ name: "evil", url: "not an address" });
    const victim = await client();
    await victim.put("a", "1");
    assert.is(n1.batches.all.length, 1);
    return "alive";
  },
  "invalid-leader": async ({ client, n1, n2, directory }) => {
    directory.view = { term: 1, leader: { id: "evil", url: "not an address" } };
    for (const node of [n1, n2]) node.view = directory.view;
    const victim = await client({ directories: [directory.url], nodes: [n1.url] });
    await n1.subscribed.first(1);
    directory.push(n1.leading(2));
    await victim.put("a", "1");
    return "alive";
  },
};

const countStalls = skipStalls();
await withFakes(async (fakes) => {
  const result = await PROGRAMS[process.argv.at(-1) ?? ""]?.(fakes);
  console.log(`result: ${JSON.stringify(result)}`);
}).finally(countStalls);
