/** A snapshot of a small state does not change how a member catches up with a few entries. */

import * as assert from "uvu/assert";
import type { NodeEvent } from "../../../src/server/index.ts";
import { eventually } from "../../support/network.ts";
import { urlOf, withNodes } from "../../support/nodes.ts";
import { suite } from "../../support/suite.ts";

const test = suite("node: the kept log");

test.virtual("a member that has missed a few entries gets them, even if they are larger than the snapshot", () =>
  withNodes({}, async (hosts) => {
    const ids = ["n1", "n2", "n3"];
    const events: NodeEvent["type"][] = [];
    const config = { cluster: "conclave", nodes: ids.map((id) => ({ id, url: urlOf(id) })) };
    await hosts.found(ids, { config, onEvent: ({ type }) => events.push(type) });
    const client = await hosts.connectTo(...ids);
    const [leader, follower] = await hosts.byRole();
    await hosts.stop(follower);
    for (let i = 0; i < 20; i++) await client.put("key", "x".repeat(1_000));
    for await (const _ of client.cluster.backup({ node: leader })) break;
    const { commitIndex } = hosts.node(leader).status();
    await hosts.restart(follower);
    await eventually("the entries", () => hosts.node(follower).status().appliedIndex >= commitIndex);
    assert.equal(
      events.filter((type) => type.includes("snapshot")),
      ["snapshot-taken"],
    );
  }),
);

test.run();
