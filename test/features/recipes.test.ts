/** The recipes in the guides, in the failures that they exist for. `test/package` runs the whole programs. */

// @heavy @node-only

import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import * as assert from "uvu/assert";
import type { Client } from "../../src/index.ts";
import { type TestCluster, testCluster } from "../../src/tools/testing/index.ts";
import { fromSources } from "../package/from-sources.ts";
import { codeOf } from "../support/network.ts";
import { virtualSuite } from "../support/suite.ts";
import { sleep } from "../support/virtual-time.ts";
import { nextOf } from "./clients.ts";

const test = virtualSuite("recipes in the guides");

/** Imports the program in a guide, up to the line that starts its node. */
async function importRecipe(guide: string, name: string) {
  const text = readFileSync(new URL(`../../src/guides/how-to/${guide}`, import.meta.url), "utf8");
  const [code = ""] = text.slice(text.indexOf(`// ${name}\n`)).split("const node = await join(");
  const folder = mkdtempSync(path.join(tmpdir(), "conclave-recipe-"));
  writeFileSync(path.join(folder, name), fromSources(code));
  return import(pathToFileURL(path.join(folder, name)).href).finally(() => rmSync(folder, { recursive: true }));
}

const { waitAtBarrier } = await importRecipe("wait-at-a-barrier.md", "barrier.mjs");
const { register, findAddresses } = await importRecipe("find-services.md", "services.mjs");
const { watchSettings } = await importRecipe("store-and-watch-keys.md", "settings.mjs");

/** Longer than the default `ttlMs`, and than the default timeout of a call. */
const OUTAGE_MS = 40_000;

interface Scene {
  /** The client of the node. */
  readonly near: Client;
  /** A client that `cut` disconnects. For the cluster, that is the same as the death of its process. */
  readonly far: Client;
  readonly cluster: TestCluster;
  /** The lines that the recipes have printed. */
  readonly errors: readonly string[];
  cut(): void;
}

const withScene = (body: (scene: Scene) => Promise<void>) => async (): Promise<void> => {
  const errors: string[] = [];
  const { error } = console;
  console.error = (line) => void errors.push(line);
  try {
    await using cluster = await testCluster({ nodes: 1 });
    const cut = (): void => cluster.partition(["client"], cluster.ids);
    await body({ near: (await cluster.leader()).client, far: await cluster.connect(), cluster, errors, cut });
  } finally {
    console.error = error;
  }
};

test(
  "a barrier opens when all parties have arrived, and does not count one that has lost its lease",
  withScene(async ({ near, far, cluster, cut }) => {
    let passed = 0;
    const wait = (client: Client, name = "start") => waitAtBarrier(client, name, 3).then(() => passed++);
    void codeOf(wait(near, "start/other"));
    const lost = codeOf(wait(far));
    const first = wait(near);
    await sleep(1_000);
    cut();
    await sleep(OUTAGE_MS);
    const second = wait(near);
    await sleep(1_000);
    assert.equal([passed, await lost], [0, "LOST"]);
    cluster.heal();
    await Promise.all([first, second, wait(far)]);
  }),
);

test(
  "a party that was disconnected while the others passed a barrier passes it with its next call",
  withScene(async ({ near, far, cluster, cut }) => {
    const lost = codeOf(waitAtBarrier(far, "start", 3));
    await sleep(1_000);
    cut();
    await Promise.all([waitAtBarrier(near, "start", 3), waitAtBarrier(near, "start", 3)]);
    assert.is(await lost, "LOST");
    cluster.heal();
    await waitAtBarrier(far, "start", 3);
  }),
);

test(
  "an instance of a service is listed only while it reaches the cluster, and until its client is closed",
  withScene(async ({ near, far, cluster, cut }) => {
    await Promise.all([register(near, "search", "a"), register(far, "search", "b"), register(near, "search/2", "c")]);
    for (const outageMs of [15_000, 2 * OUTAGE_MS]) {
      assert.equal(await findAddresses(near, "search"), ["a", "b"]);
      cut();
      await sleep(outageMs);
      assert.equal(await findAddresses(near, "search"), ["a"]);
      cluster.heal();
      await sleep(OUTAGE_MS);
    }
    assert.equal(await findAddresses(near, "search"), ["a", "b"]);
    await far.close();
    assert.equal(await findAddresses(near, "search"), ["a"]);
  }),
);

test(
  "a watch of settings yields the default and each change, reports an invalid value, and ends with its client",
  withScene(async ({ near, far, errors }) => {
    const settings = watchSettings(far);
    assert.equal(await nextOf(settings), { pageSize: 20 });
    const next = nextOf(settings);
    await near.put("settings/pageSize", "many");
    await sleep(1_000);
    assert.equal(errors, ['Ignoring the settings, because pageSize is "many".']);
    await near.put("settings/pageSize", 50);
    assert.equal(await next, { pageSize: 50 });
    await near.delete("settings/pageSize");
    assert.equal(await nextOf(settings), { pageSize: 20 });
    const last = settings.next();
    await far.close();
    assert.ok((await last).done);
  }),
);

test(
  "a watch of settings continues after an outage, and after the cluster has dropped the changes that it needs",
  withScene(async ({ near, far, cluster, errors, cut }) => {
    const settings = watchSettings(far);
    await nextOf(settings);
    const next = nextOf(settings);
    cut();
    await near.put("settings/pageSize", 50);
    for (let i = 0; i < 10; i++) await near.put("large", new Uint8Array(1_000_000));
    await sleep(OUTAGE_MS);
    cluster.heal();
    assert.equal(await next, { pageSize: 50 });
    assert.is(errors.length, 1, "the watch has failed");
  }),
);

test.run();
