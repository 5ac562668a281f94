/** The commands with which a visitor tries queues, locks and topics. */

import * as assert from "uvu/assert";
import { secretFor } from "../../../support/secrets.ts";
import { virtualSuite } from "../../../support/suite.ts";
import { sleep } from "../../../support/virtual-time.ts";
import { ESCAPED, ESCAPES, withRepl } from "./with-repl.ts";

const test = virtualSuite("repl: push, work, lock, publish and subscribe");

/** In virtual time, everything that needs no timer has happened after this sleep. */
const settle = (): Promise<void> => sleep(500);

test("push adds jobs with JSON or text, and work completes them until Ctrl-C", () =>
  withRepl(async ({ client, run, json, start }) => {
    const mails = client.queue("mails");
    const [, first] = /^added job (\S+) to mails$/.exec((await run(`push mails '{"to":"ann"}'`)).join()) ?? [];
    const work = start("work mails");
    const { id: second } = (await json("push mails hello")) as { id: string };
    await settle();
    assert.equal(work.printed, [
      "waiting for the jobs of mails",
      `completed job ${first}: { to: 'ann' }`,
      `completed job ${second}: hello`,
    ]);
    assert.is(await work.stop(), "ok");
    await run("push mails later");
    await settle();
    const { completed, waiting } = await mails.getJobCounts();
    assert.equal([completed, waiting], [2, 1]);
  }));

test("lock waits for its turn, and passes the lock on at Ctrl-C", () =>
  withRepl(async ({ client, start }, connect) => {
    const first = start("lock x");
    await settle();
    const [second, third] = [(await connect()).start("lock x"), (await connect()).start("lock x")];
    await settle();
    assert.equal(second.printed, ["waiting for the lock x, which another process holds"]);
    assert.is(await third.stop(), "ok");
    assert.is(await first.stop(), "ok");
    await settle();
    assert.equal(first.printed, ["holding the lock x, with the fencing token 1", "released the lock x"]);
    assert.is(await second.stop(), "ok");
    assert.equal(second.emitted, [
      { name: "x", state: "waiting" },
      { name: "x", state: "held", fencingToken: 2 },
      { name: "x", state: "released" },
    ]);
    assert.ok(await client.tryLock("x"), "the stopped waiter has left the queue");
  }));

test("lock fails when it can't renew the lock, and does not wait silently for a cluster that is down", () =>
  withRepl(async ({ start }, _connect, cluster) => {
    const holding = start("lock x");
    await settle();
    await cluster.stop("n1");
    assert.is(await holding.ended, "LOST");
    assert.is(await start("lock y").ended, "NO_LEADER");
  }));

test("lock says so if the cluster can't free the lock yet, and work rejects an invalid name", () =>
  withRepl(async ({ start }, _connect, cluster) => {
    assert.is(await start('work ""').ended, "INVALID_ARGUMENT");
    const holding = start("lock x");
    await settle();
    await cluster.stop("n1");
    assert.is(await holding.stop(), "ok");
    assert.is(holding.printed.at(-1), "released the lock x. The cluster frees it when it has a leader again");
  }));

test("subscribe prints each message on one line until Ctrl-C, and publish counts the subscribers", () =>
  withRepl(async ({ client, run, start }) => {
    const news = start("subscribe news");
    await settle();
    assert.equal(await run(`publish news '{"n":1}'`), ["sent to 1 subscriber"]);
    await client.publish("news", ESCAPES);
    await settle();
    assert.equal(news.printed, ["subscribed to news", "{ n: 1 }", ESCAPED]);
    assert.equal(news.emitted[1], { type: "message", topic: "news", message: { n: 1 } });
    assert.is(await news.stop(), "ok");
    await settle();
    assert.equal(await run("publish news late"), ["sent to 0 subscribers, and a topic stores no messages"]);
  }));

test("with a secret that may only read, lock fails instead of waiting", () =>
  withRepl(async (_repl, connect) => {
    const { start } = await connect({ secret: secretFor({ right: "read" }) });
    assert.is(await start("lock x").ended, "FORBIDDEN");
  }));

test.run();
