/** A blue/green deployment of replicas that listen on ports of this host. */

import { mkdtempSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { connect } from "../../src/index.ts";
import { MAX_START_MS, type Running, untilMembers } from "../end-to-end/cluster.ts";
import { afterTest } from "../support/suite.ts";
import { start } from "./guide.ts";

/** The code with which a program gets the options of `join`. */
export const OPTIONS = "{ ...JSON.parse(process.env.OPTIONS ?? '{}'), claim: () => process.env.REPLICA === '0' }";
const GREEN = `import { join } from "conclave"; await join(${OPTIONS}); console.log("joined");`;

/** Starts the old replicas, and then a new one. @param startBlue starts a program that prints "joined" */
export async function deploy(project: string, count: number, startBlue: (env: Record<string, string>) => Running) {
  const discover = (await freePorts(count + 2)).map((port) => `ws://127.0.0.1:${port}`);
  const envOf = (i: number): Record<string, string> => ({
    OPTIONS: JSON.stringify({ discover, url: discover[i], dataDir: mkdtempSync(path.join(project, ".disk-")) }),
    REPLICA: `${i}`,
  });
  const blue = Array.from({ length: count }, (_, i) => startBlue(envOf(i)));
  await Promise.all(blue.map((running) => running.text(/joined/)));
  const client = await connect({ nodes: discover, timeoutMs: MAX_START_MS });
  afterTest(() => void client.close());
  await untilMembers(client, (members) => members.filter(({ role }) => role === "voter").length === count);
  await client.counter("writes").add();
  await start(process.execPath, ["--input-type=module", "--eval", GREEN], project, envOf(count)).text(/joined/);

  /** Checks that the new replica is the only member, and has the data. */
  const checkHandOver = async (): Promise<void> => {
    for (const { errors } of blue) assert.not(/vote/.test(errors), errors);
    assert.is(await client.counter("writes").add(), 2);
    assert.is((await client.cluster.members()).length, 1);
  };
  return { blue, client, checkHandOver, startAnother: () => startBlue(envOf(count + 1)) };
}
