/** The reports of a node without a leader, and clusters that grow by their `peers`. */

// @heavy

import * as assert from "uvu/assert";
import { bootstrap, type FixedHostsOptions, type NodeEvent } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { Events } from "../../support/network.ts";
import { peersOf, urlOf, withNodes } from "../../support/nodes.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("node: waiting for a leader");

const IDS = ["a", "b", "c"];
const peers = peersOf(...IDS);
const REFUSED = "(nothing listens there)";

/** Returns options that collect the reasons of the events `no-leader`. */
function listen(): { reasons: Events<string>; options: Partial<FixedHostsOptions> } {
  const reasons = new Events<string>();
  const onEvent = (event: NodeEvent): void => {
    if (event.type === "no-leader") reasons.add(event.reason);
  };
  return { reasons, options: { peers, onEvent } };
}

test("in a first start, a node names the missing ones in one event, and in the errors of its client", () =>
  withNodes({}, async (hosts) => {
    const { reasons, options } = listen();
    const { client } = await hosts.start("a", options);
    await hosts.start("b", { peers });
    const [reason = ""] = await reasons.first(1);
    assert.match(
      reason,
      `a has no leader. The first start needs all nodes, and it waits for c at ${urlOf("c")} ${REFUSED}.`,
    );
    assert.match(await client.get("k", { timeoutMs: 2_000 }).then(String, String), reason);
    await sleep(60_000);
    assert.is(reasons.all.length, 1);
  }));

test("the election after a late first start is not reported as a failure", () =>
  withNodes({}, async (hosts) => {
    const { reasons, options } = listen();
    const { client } = await hosts.start("a", options);
    await hosts.start("b", { peers });
    await reasons.first(1);
    await sleep(5_900); // Until just before the node checks again.
    await hosts.start("c", { peers });
    await client.put("k", "v", { timeoutMs: 60_000 });
    assert.equal(reasons.all.slice(1), []);
  }));

test("an election is not reported, and the loss of a majority is, each time", () =>
  withNodes({}, async (hosts) => {
    const { reasons, options } = listen();
    await hosts.found(IDS, options);
    const [leader, follower, other] = await hosts.byRole();
    await hosts.stop(leader);
    await sleep(20_000);
    assert.equal(reasons.all, []);
    for (const count of [1, 2]) {
      await hosts.stop(follower);
      const reason = (await reasons.first(count)).at(-1) ?? "";
      assert.match(reason, `${other} has no leader. It needs a majority of the voters, and waits for `);
      for (const id of [leader, follower]) assert.match(reason, `${id} at ${urlOf(id)} ${REFUSED}`);
      await hosts.start(follower, { peers });
      await hosts.node(other).client.put("k", "v");
    }
  }));

test("after a majority has lost its disks, the last node names them, and all name the remedy", () =>
  withNodes({}, async (hosts) => {
    const { reasons, options } = listen();
    await hosts.found(IDS, options);
    await hosts.stop("b", "c");
    for (const id of ["b", "c"]) await hosts.replaceDisk(id);
    const [a = "", b = ""] = (await reasons.first(3)).toSorted();
    assert.match(a, "waits for b (it runs without its data), c (it runs without its data).");
    assert.match(b, "b has no leader. It has lost its data");
    for (const reason of [a, b]) assert.match(reason, "use --force-new-cluster");
  }));

test("a node that joins names the URLs that do not respond", () =>
  withNodes({}, async (hosts) => {
    const { reasons, options } = listen();
    await hosts.start("d", { ...options, url: urlOf("d"), joinUrls: [urlOf("a")] });
    assert.match((await reasons.first(1)).join(), `It has no data, and asks ${urlOf("a")} ${REFUSED} to add it.`);
  }));

test("a bootstrapped node says that it waits for a majority", () =>
  withNodes({}, async (hosts) => {
    const { reasons, options } = listen();
    const disk = new MemoryDisk();
    await bootstrap({ id: "a", peers, dataDir: "/data", environment: { ...realEnvironment, disk } });
    await hosts.replaceDisk("a", disk, options);
    assert.match(
      (await reasons.first(1)).join(),
      /It was bootstrapped, and waits until a majority .* Start b at .*, c at /,
    );
  }));

for (const before of [["a"], IDS]) {
  for (const order of ["first", "last"]) {
    test(`a cluster of ${before.length} grows by two names in its peers, if the new nodes start ${order}`, () =>
      withNodes({}, async (hosts) => {
        await hosts.found(before);
        await hosts.node("a").client.put("k", "old");
        await hosts.stopAll();
        const added = ["0", "z"].map((name) => `${name}-new`);
        const ids = order === "first" ? [...added, ...before] : [...before, ...added];
        for (const id of ids) {
          await hosts.start(id, { peers: peersOf(...ids) });
          await sleep(3_000);
        }
        for (const id of ids) await hosts.untilVoter(id);
        for (const id of ids) assert.is((await hosts.node(id).client.get("k"))?.value, "old");
      }));
  }
}

test.run();
