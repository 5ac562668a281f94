/** The numbers and values that a user chooses cause bounded work for others, and its revocation ends their effects. */

import * as assert from "uvu/assert";
import { prefixOf, SERVICES } from "../../../src/features/key-value/spaces.ts";
import { locks } from "../../../src/features/lock/machine.ts";
import { schedules } from "../../../src/features/schedule/machine.ts";
import type { Client } from "../../../src/index.ts";
import { MAX_FIRED_PER_ENTRY } from "../../../src/machine/leases.ts";
import { encodeValue } from "../../../src/platform/codec/value-codec.ts";
import { MAX_TTL_MS } from "../../../src/transport/protocol/leases.ts";
import { outcomeOf, tokenFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("security: values that users choose");

const ALLOW = { keys: ["eve/"], locks: ["a"], schedules: ["a", "b"], services: ["a"] };

const withUser = (body: (user: Client, program: Client) => Promise<void>) => (): Promise<void> =>
  withSecureCluster(1, async ({ start, connect }) => {
    const { client } = await start("n1");
    await body(await connect({ secret: tokenFor("eve", ALLOW) }), client);
  });

test(
  "revokeSecret returns after all leased things of the secret have ended, also if they need several entries",
  withUser(async (user, program) => {
    const lease = await user.lease({ ttlMs: 60_000 });
    await Promise.all(Array.from({ length: 4 * MAX_FIRED_PER_ENTRY }, (_, i) => user.put(`eve/${i}`, "", { lease })));
    await program.cluster.revokeSecret("eve");
    assert.is((await program.list("eve/")).entries.length, 0);
  }),
);

test(
  "a user can't take or extend a lock for longer than the longest lease",
  withUser(async (user, program) => {
    const lock = { name: "a:lock", owner: "o", ttlMs: MAX_TTL_MS };
    const longer = { ...lock, ttlMs: MAX_TTL_MS + 1 };
    assert.is(await outcomeOf(user.machine(locks).acquireFor(longer)), "INVALID_ARGUMENT");
    assert.ok(await user.machine(locks).acquireFor(lock));
    assert.is(await outcomeOf(user.machine(locks).extend(longer)), "INVALID_ARGUMENT");
    assert.ok(await program.machine(locks).extend(longer));
  }),
);

test(
  "a user can't give a lock or an election more permits, with which the requests of others would be invalid",
  withUser(async (user, program) => {
    const lease = await user.lease({ ttlMs: 60_000 });
    for (const name of ["a:lock", "a:election"]) {
      await outcomeOf(
        user.machine(locks).acquire({ name, owner: "o", permits: 2, value: null, wait: false }, { lease }),
      );
    }
    assert.is(await outcomeOf(program.lock("a")), "done");
    assert.is(await outcomeOf(program.elect("a")), "done");
  }),
);

test(
  "a user can't stop a scheduled job by finishing a run of the future",
  withUser(async (user, program) => {
    await outcomeOf(user.machine(schedules).finish({ name: "a", timeMs: Number.MAX_SAFE_INTEGER }));
    const run = { name: "a", timeMs: Date.now() - 1_000 };
    assert.is((await program.machine(schedules).claim({ ...run, owner: "o", mayBeFirst: true })).type, "due");
    assert.is(await user.machine(schedules).finish(run), run.timeMs);
  }),
);

test(
  "a user can't make a new scheduled job catch up on the runs of years",
  withUser(async (user, program) => {
    const run = { name: "a", timeMs: 1 };
    await user.machine(schedules).finish(run);
    await user.machine(schedules).claim({ ...run, name: "b", owner: "o", mayBeFirst: true });
    for (const name of ["a", "b"]) {
      const lastWeek = { name, timeMs: Date.now() - 7 * 86_400_000, owner: null, mayBeFirst: true };
      assert.is((await program.machine(schedules).claim(lastWeek)).type, "done");
    }
  }),
);

test(
  "readers of a service skip an instance that takes far more memory or time than its size, and register rejects it",
  withUser(async (user, program) => {
    const many = <T>(create: (i: number) => T): T[] => Array.from({ length: 2_000 }, (_, i) => create(i));
    for (const meta of [many(() => new Map()), new Set(many((i) => i))]) {
      const value = encodeValue({ address: "", meta, author: "", token: null });
      await user.space(SERVICES).put(prefixOf("a") + prefixOf("1"), value);
      assert.is((await program.instances("a")).length, 0);
      assert.is(await outcomeOf(user.register("a", { address: "", meta })), "INVALID_ARGUMENT");
    }
    await user.register("a", { address: "", meta: many((i) => ({ path: `/rooms/${i}` })) });
    assert.is((await program.instances("a")).length, 1);
  }),
);

test.run();
