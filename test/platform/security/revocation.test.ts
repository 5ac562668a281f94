/** Once `revokeSecret` has returned, the secret changes nothing, also on a node that has not applied the revocation yet. */

import * as assert from "uvu/assert";
import { connect } from "../../../src/index.ts";
import { type Hosts, peersOf, urlOf, withHosts } from "../../server/hosts.ts";
import { codeOf } from "../../support/network.ts";
import { SECRET, secretFor } from "../../support/secure-cluster.ts";
import { virtualSuite } from "../../support/suite.ts";
import { sleep } from "../../support/virtual-time.ts";

const test = virtualSuite("security: revocation");

const ABC = ["a", "b", "c"];
const found = (hosts: Hosts): Promise<void> => hosts.found(ABC, { peers: peersOf(...ABC), secret: SECRET });
const connectAs = (id: string) => connect({ nodes: ABC.map(urlOf), secret: secretFor({ right: "admin", id }) });

for (const isRestarted of [false, true]) {
  test(
    `a leader that is elected before it has applied a revocation rejects the secret${isRestarted ? ", also after a restart" : ""}`,
    withHosts(async (hosts) => {
      await found(hosts);
      const [leader, ...followers] = await hosts.byRole();
      await using shop = await connectAs("shop");
      await shop.put("a", "before");
      hosts.cut("host", ...ABC);
      for (const disk of hosts.disks.values()) disk.delay = (operation) => (operation === "sync" ? sleep(200) : null);
      await hosts.node(leader).client.cluster.revokeSecret("shop");
      // The followers do not learn that the revocation is committed.
      hosts.cut(leader, ...followers);
      if (isRestarted) {
        await hosts.stop(...followers);
        await Promise.all(followers.map((id) => hosts.start(id)));
      }
      hosts.network.heal();
      hosts.cut(leader, "host", ...followers);
      await codeOf(shop.put("a", "after"));
      assert.is((await hosts.node(followers[0]).client.get("a"))?.value, "before");
    }),
  );
}

test(
  "a client can revoke its own secret",
  withHosts(async (hosts) => {
    await found(hosts);
    await using client = await connectAs("leaked");
    await client.cluster.revokeSecret("leaked");
    assert.is(await codeOf(client.put("a", "1")), "SECRET_EXPIRED");
  }),
);

test.run();
