/** A process whose node has stopped either recovers or fails loudly. */

// @heavy @node-only
// @own-process: it causes uncaught exceptions.

import { once } from "node:events";
import { mkdtempSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { warningOutput } from "../../src/base/warning.ts";
import { type ClusterNode, ConclaveError, join } from "../../src/index.ts";
import type { EmbeddedNode } from "../../src/join/node-interface.ts";
import { Takeover } from "../../src/join/takeover/takeover.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { eventually, uncaught } from "../support/network.ts";
import { afterTest, suite } from "../support/suite.ts";
import { choosePorts, sleep } from "../support/virtual-time.ts";

const test = suite("join: failures");
warningOutput.emit = () => {};

function createFolder(): string {
  const folder = mkdtempSync(path.join(tmpdir(), "conclave-failures-"));
  afterTest(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** Each function passes a node to `use`, and then makes that node fail. */
const FAILURES: Record<string, (use: (node: ClusterNode) => void) => Promise<ClusterNode>> = {
  async "a node with peers"(use) {
    const [dataDir, url] = [createFolder(), `ws://127.0.0.1:${await choosePorts(1)}`];
    const node = await join({ id: "a", peers: { a: url }, dataDir, onEvent: () => {} });
    use(node);
    renameSync(path.join(dataDir, "a"), path.join(dataDir, "moved"));
    node.client.put("a", "1").catch(() => {});
    return node;
  },
  async "a takeover"(use) {
    const dataDir = createFolder();
    const first = await join({ oneHost: true, dataDir });
    Reflect.deleteProperty(globalThis, Symbol.for("conclave.oneHost")); // The next call acts like another process.
    const second = await join({ oneHost: true, dataDir });
    use(second);
    writeFileSync(path.join(dataDir, "one-host", "id"), "another");
    await first.close();
    return second;
  },
};

for (const [name, fail] of Object.entries(FAILURES)) {
  test.slow(`the failure of ${name} is an uncaught exception, if the program has not read \`stopped\``, async () => {
    const errors = await uncaught(async () => {
      const thrown = once(process, "uncaughtException");
      const node = await fail(() => {});
      const [error] = await thrown;
      assert.is(error.code, node.status().failure?.code);
      await node.close();
    });
    assert.is(errors.length, 1);
    assert.match(`${errors}`, /^The node has stopped: .*\n.*`node.stopped`/);
  });

  test(`the failure of ${name} is not thrown if the program has read \`stopped\``, async () => {
    const errors = await uncaught(async () => {
      const node = await fail(({ stopped }) => void stopped);
      assert.instance(await node.stopped, ConclaveError);
      await sleep(0);
      await node.close();
    });
    assert.equal(errors, []);
  });
}

test.virtual(
  "a takeover is tried again every second while the disk is full, and not after another failure",
  async () => {
    let code: ConclaveError["code"] | null = "DISK_FULL";
    let stop = (_: ConclaveError): void => {};
    let starts = 0;
    const node = { url: "ws://node", close: async () => {} } as EmbeddedNode;
    const held = { publish: async () => {}, release: async () => {} };
    const takeover = new Takeover({
      environment: realEnvironment,
      lock: { place: "a test", findHolder: async () => null, tryAcquire: async () => held },
      start: async (onFatal) => {
        starts++;
        stop = onFatal;
        if (code !== null) throw new ConclaveError(code, "failed");
        return { node, address: node.url };
      },
      onFailure: () => {},
    });
    await sleep(3_900);
    assert.equal([starts, takeover.hasGivenUp], [4, false]);
    code = null;
    await eventually("the node", () => takeover.node !== null);
    assert.is(takeover.failure, null);
    stop(new ConclaveError("DATA_CORRUPT", "damaged"));
    await sleep(10_000);
    assert.equal([starts, takeover.hasGivenUp], [5, true]);
    await takeover.close();
  },
);

test.run();
