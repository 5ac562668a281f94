/** The example scripts/examples/orders under load, with random faults. `CONCLAVE_TEST_SEED=2` chooses others. */

// @full-tier @node-only @alone

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { command, POLL_MS, PROJECT, Running } from "../end-to-end/cluster.ts";
import { type Instance, type Setup, Shop } from "../examples/orders/shop.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { suite } from "../support/suite.ts";

const test = suite("deployments: the example with orders");

const SEED = Number(process.env["CONCLAVE_TEST_SEED"] ?? 1);
const FAULTS_IN_EACH_STAGE = 2;
const MAX_PAUSE_MS = 12_000;

/** Causes faults with a canary, halfway through a deployment, after it, and halfway through its rollback. */
async function runStages(setup: Setup, shop: Shop): Promise<void> {
  const prng = new Prng(SEED);
  const pick = <T>(all: Iterable<T>): T => [...all][Math.floor(prng.next() * [...all].length)] as T;
  const pickOf = (version: string): Instance => pick([...shop.instances].filter((one) => one.version === version));
  const causeFault = async (): Promise<void> => {
    await shop.untilReady();
    const leader = await shop.findLeader();
    const target = prng.next() < 0.5 ? leader : pick(shop.instances);
    // No process replaces a paused one that runs the only node.
    const hasOnlyNode = setup === "one host" && target === leader;
    const faults = ["pause", ...(hasOnlyNode ? [] : ["long pause"]), "kill", "kill"];
    const fault = pick(faults);
    console.log(`${setup}: ${fault} ${target.name}${target === leader ? ", the leader" : ""}`);
    if (fault === "kill") await shop.kill(target);
    else await shop.pause(target, fault === "pause" ? prng.next() * MAX_PAUSE_MS : undefined);
  };
  const causeFaults = (): Promise<void> =>
    shop.allowFailures(async () => {
      for (let i = 0; i < FAULTS_IN_EACH_STAGE; i++) await causeFault();
    });

  await shop.replace(pickOf("v1"), "v2");
  await causeFaults();
  await shop.deploy("v1");
  await shop.deploy("v2");
  await causeFaults();
  await shop.replace(pickOf("v2"), "v1");
  await causeFaults();
  await shop.deploy("v1");
}

test.slow("the example starts without any setting, ships an order, and ends at Ctrl-C", async () => {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  const main = path.join(PROJECT, "scripts", "examples", "orders", "main.mjs");
  const running = new Running(...command(main), { PORT: "0" }, folder);
  try {
    await running.text(/^http:/m);
    const url = `${running.output.trim()}/orders/7`;
    await fetch(url, { method: "PUT", headers: { "content-type": "application/json" }, body: '{"tea": 2}' });
    assert.is((await fetch(`${url}/payment`, { method: "PUT" })).status, 200);
    while (!(await (await fetch(url)).text()).includes("shipped")) await sleep(POLL_MS);
    await running.kill("SIGINT");
    assert.is((await running.exited).code, 0, running.errors);
  } finally {
    await running.kill("SIGKILL");
    rmSync(folder, { recursive: true });
  }
});

for (const setup of ["peers", "discover", "one host"] as const) {
  test.slow(
    `${setup}: each paid order is shipped once, through faults, a canary, a deployment and its rollback`,
    async () => test.note([`${setup}, seed ${SEED}: ${await Shop.run(setup, (shop) => runStages(setup, shop))}`]),
    { timeoutMs: 900_000 },
  );
}

test.run();
