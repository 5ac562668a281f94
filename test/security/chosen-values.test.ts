/** The numbers and values that a client chooses cause bounded work for others, and its revocation ends their effects. */

import * as assert from "uvu/assert";
import { locks } from "../../src/features/lock/machine.ts";
import type { Client } from "../../src/index.ts";
import { MAX_FIRED_PER_ENTRY } from "../../src/machine/leases.ts";
import { withNodes } from "../support/nodes.ts";
import { outcomeOf, SECRET, secretFor } from "../support/secrets.ts";
import { virtualSuite } from "../support/suite.ts";

const test = virtualSuite("security: values that clients choose");

const withClient = (body: (client: Client, program: Client) => Promise<void>) => (): Promise<void> =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, connect }) => {
    const node = await start("n1");
    await body(await connect({ secret: secretFor({ right: "write", id: "eve" }) }), node.client);
  });

test(
  "revokeSecret returns after all leased things of the secret have ended, also if they need several entries",
  withClient(async (client, program) => {
    const lease = await client.lease({ ttlMs: 60_000 });
    await Promise.all(Array.from({ length: 4 * MAX_FIRED_PER_ENTRY }, (_, i) => client.put(`eve/${i}`, "", { lease })));
    await program.cluster.revokeSecret("eve");
    assert.is((await program.list("eve/")).entries.length, 0);
  }),
);

test(
  "a client can't give a lock or an election more permits, with which the requests of others would be invalid",
  withClient(async (client, program) => {
    const lease = await client.lease({ ttlMs: 60_000 });
    for (const name of ["a:lock", "a:election"]) {
      await outcomeOf(
        client.machine(locks).acquire({ name, owner: "o", permits: 2, value: null, wait: false }, { lease }),
      );
    }
    assert.is(await outcomeOf(program.lock("a")), "done");
    assert.is(await outcomeOf(program.elect("a")), "done");
  }),
);

test.run();
