/** Tokens, backups, and the status of the cluster. */

import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { BrowserGateway } from "../../../src/gateway/gateway.ts";
import { createSecret, saveBackup } from "../../../src/index.ts";
import { connectTo } from "../../support/browsers.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { afterTest } from "../../support/suite.ts";
import { type Feature, notSupported } from "../feature.ts";
import { room } from "./programs.ts";

export const tokens: Feature = {
  title: "[`accessToken`](give-users-tokens.md), and the rights of secrets",
  ifMissing: notSupported((client) => client.accessToken({ subject: "ann", expiresInMs: 60_000 })),
  addTests(test) {
    test(
      "a token allows only what it names, until it is revoked, also after a change of leader",
      async ([a, b], { killLeader }) => {
        await a.put("news/1", "hello");
        const allow = { keys: ["news/"] };
        const gateway = new BrowserGateway(b);
        const logIn = (subject: string) => {
          const accessToken = a.accessToken({ subject, id: `user/${subject}`, allow, expiresInMs: 600_000 });
          return connectTo(gateway, { accessToken, timeoutMs: 60_000 });
        };
        await using ann = await logIn("ann");
        await using eve = await logIn("eve");
        assert.is((await eve.get("news/1"))?.value, "hello");
        await a.cluster.revokeSecret("user/eve");
        assert.is(await codeOf(eve.get("news/1")), "SECRET_EXPIRED");
        await killLeader();
        assert.is((await ann.get("news/1"))?.value, "hello");
        for (const call of [
          () => ann.get("secret"),
          () => ann.list(""),
          () => ann.actor<typeof room>(room.name, "lobby").say("hello"),
        ]) {
          assert.is(await codeOf(call()), "FORBIDDEN");
        }
      },
      { setup: { secret: createSecret() } },
    );
  },
};

export const backups: Feature = {
  title: "[backups](back-up-and-restore.md#back-up)",
  ifMissing: notSupported((client) => client.cluster.backup()),
  addTests(test) {
    const setup = { actors: [room] };

    test(
      "a store that starts from a backup has its keys, jobs and actors, and larger tokens",
      async ([a], _, open) => {
        const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-backends-"));
        afterTest(() => rmSync(folder, { recursive: true }));
        const restore = path.join(folder, "a.backup");
        await a.put("key", "before");
        await a.queue("work").push("item");
        await a.actor(room, "lobby").say("hello");
        await saveBackup(a, restore);
        await a.put("key", "after");
        await using lock = await a.lock("door");
        await using restored = await open({ ...setup, restore });
        const [client] = restored.clients;
        assert.is((await client.get("key"))?.value, "before");
        assert.is((await client.queue("work").getJobCounts()).waiting, 1);
        assert.equal(await client.actor(room, "lobby").read(), ["hello"]);
        // After a restore, a lock is granted when its time to live has passed.
        assert.ok(
          (await client.lock("door", { ttlMs: 1_000 })).fencingToken > lock.fencingToken,
          "also larger than those after the backup",
        );
      },
      { setup, isReal: true },
    );
  },
};

export const status: Feature = {
  title: "`cluster.status`, `leader`, `on`",
  ifMissing: notSupported(
    (client) => client.cluster,
    (client) => client.leader,
    (client) => client.on("leader", () => {}),
  ),
  addTests(test) {
    test("a client knows the leader, and learns of the next one", async ([a], { killLeader }) => {
      await a.put("key", "1");
      const term = Number(a.leader?.term);
      const leaders = (await a.cluster.status()).filter((report) => "role" in report && report.role === "leader");
      assert.equal(
        leaders.map(({ id }) => id),
        [a.leader?.id],
      );
      const terms: number[] = [];
      a.on("leader", (leader) => terms.push(leader?.term ?? 0));
      await killLeader();
      await a.put("key", "2");
      await eventually("a later term", () => terms.some((later) => later > term));
    });
  },
};
