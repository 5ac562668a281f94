/** Queues that users with tokens add jobs to. */

import * as assert from "uvu/assert";
import { outcomeOf, tokenFor, withKeyedCluster } from "../../support/keyed-cluster.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("queues: users with tokens");

const PRODUCER = tokenFor("eve", { queues: ["mail"] });

test("a producer can't take the id of a scheduled job", () =>
  withKeyedCluster(1, async ({ start, connect }) => {
    const { client: server } = await start("n1");
    await server.queue("mail").schedule("report", "real", { cron: "* * * * * *" });
    const { id } = await server.queue("mail").take();
    const next = id.replace(/\d+$/, (timeMs) => `${Number(timeMs) + 1_000}`);
    const mail = (await connect({ key: PRODUCER })).queue("mail");
    assert.is(await outcomeOf(mail.push("forged", { id: next })), "INVALID_ARGUMENT");
    assert.is((await server.queue("mail").take()).id, next);
    assert.is(await outcomeOf(mail.push("own", { id: "report" })), "done");
  }));

test("a producer learns that its job has failed, and not the error of the worker", () =>
  withKeyedCluster(1, async ({ start, connect }) => {
    const { client: server } = await start("n1");
    const eve = await connect({ key: PRODUCER });
    server.queue("mail", { attemptsMax: 1 }).work(() => Promise.reject(new Error("password")));
    await eve.queue("mail").push("hello", { id: "a" });
    const messages = await Promise.all([eve, server].map((client) => client.queue("mail").result("a").catch(String)));
    assert.match(String(messages[0]), /has failed\.$/);
    assert.match(String(messages[1]), /has failed: password/);
  }));

test.run();
