import { spawn } from "node:child_process";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { outcomeOf } from "../../../src/base/async/retry.ts";
import { network } from "../../../src/os/network/network.ts";
import { LinkKind } from "../../../src/transport/link/frame.ts";
import { closeServers, codeOf, connect, Events, RawSocket, serve, turns } from "../../support/network.ts";
import { frame, helloMessage, helloOf } from "../../support/peers.ts";
import { RUNTIME_ARGUMENTS } from "../../support/runtime.ts";
import { virtualSuite } from "../../support/suite.ts";
import { ASK, echo, protocol, type TestRequest, testActor, withSystems } from "../../support/systems.ts";

const test = virtualSuite("actor system: closing");

/** A system that closes without waiting for a timeout takes less than this. */
const PROMPT_MS = 800;

async function timed(run: () => Promise<void>): Promise<number> {
  const startMs = performance.now();
  await run();
  return performance.now() - startMs;
}

test("closing fails open and later requests with CLOSED", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const actor = testActor(home.system);
    const ref = caller.system.ref(`${home.url}/actor`, protocol);
    const remote = ref.ask({ do: "keep", value: 1 }, ASK);
    await actor.received.first(1);
    const own = testActor(caller.system);
    const local = own.ref.ask({ do: "keep", value: 2 }, ASK);
    const closing = caller.system.close();
    assert.equal([await codeOf(remote), await codeOf(local)], ["CLOSED", "CLOSED"]);
    assert.equal([await codeOf(ref.ask(echo(3), ASK)), await codeOf(own.ref.ask(echo(4), ASK))], ["CLOSED", "CLOSED"]);
    await closing;
  }));

test("of the requests to a closing system, only those that its actors have got count as possibly handled", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const [actor, other] = [testActor(home.system), testActor(home.system, "other")];
    const ref = caller.system.ref(`${home.url}/actor`, protocol);
    const ask = (request: TestRequest) => ref.ask(request, ASK).catch(outcomeOf);
    const handled = ask({ do: "wait", value: 1 });
    await actor.received.first(1);
    const inMailbox = ask(echo(2));
    await caller.system.ref(`${home.url}/other`, protocol).ask(echo(0), ASK);
    const onItsWay = ask(echo(3));
    await home.system.close();
    assert.equal(await Promise.all([handled, inMailbox, onItsWay]), ["unknown", "not-done", "not-done"]);
    assert.equal([actor.received.all.length, other.received.all.length], [1, 1]);
  }));

test("a system with several links closes at once, and the other sides report the loss", () =>
  withSystems(async (start) => {
    const home = await start("home");
    const callers = await Promise.all(["a", "b", "c"].map((name) => start(name)));
    const actors = callers.map(({ system }) => testActor(system));
    for (const actor of actors) actor.context.keepLink(home.url);
    for (const { received } of actors) await received.when("up", (event) => event.type === "link" && event.up);
    assert.ok((await timed(() => home.system.close())) < PROMPT_MS);
    for (const { received } of actors) await received.when("down", (event) => event.type === "link" && !event.up);
    for (const { events } of callers) {
      const event = await events.when("the loss", ({ type }) => type === "link-lost");
      assert.is(event.type === "link-lost" && event.code, 1001);
    }
    await home.network.changes.until("no connections", () => home.network.open === 0);
  }));

test.real("messages that were sent right before closing arrive", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const actor = testActor(home.system);
    const ref = caller.system.ref(`${home.url}/actor`, protocol);
    await ref.ask(echo(0), ASK);
    for (let i = 1; i <= 50; i++) ref.tell(echo(i));
    await caller.system.close();
    await actor.received.first(51);
  }),
);

test.real("closing does not wait for peers that do not respond", () =>
  withSystems(async (start) => {
    const home = await start("home");
    const port = Number(new URL(home.url).port);
    const linked = await RawSocket.upgrade(port);
    linked.send(2, helloMessage(helloOf("linked")));
    linked.send(2, frame(LinkKind.proof));
    linked.pause();
    const silent = await RawSocket.upgrade(port);
    silent.pause();
    await home.network.changes.until("two connections", () => home.network.open === 2);
    assert.ok((await timed(() => home.system.close())) < 20_000, "the package ws would wait for 30 s");
    for (const raw of [linked, silent]) raw.destroy();
  }),
);

test("closing does not wait for a handshake", () =>
  withSystems(async (start) => {
    const silent = await serve(); // Accepts the connection and sends no hello.
    const caller = await start("caller");
    const asked = codeOf(caller.system.ref(`${silent.url}/actor`, protocol).ask(echo(1), ASK));
    await silent.accepted.first(1);
    assert.ok((await timed(() => caller.system.close())) < PROMPT_MS);
    assert.is(await asked, "CLOSED");
    await silent.listener.close();
  }));

test("a second call of close waits for the same end as the first", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    testActor(home.system);
    await caller.system.ref(`${home.url}/actor`, protocol).ask(echo(1), ASK);
    const ended = new Events<string>();
    void home.system.close().then(() => ended.add("first"));
    await home.system.close();
    assert.is(home.network.open, 0);
    await ended.first(1);
  }));

test("a closed system handles no messages", () =>
  withSystems(async (start) => {
    const home = await start("home");
    const actor = testActor(home.system);
    actor.ref.tell(echo(1));
    await home.system.close();
    assert.is(actor.ref.tell(echo(2)), false);
    actor.context.post("late");
    await turns(20);
    assert.equal(actor.received.all, []);
  }));

test("tell on a closed system returns false and does not connect", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const actor = testActor(home.system);
    const ref = caller.system.ref(`${home.url}/actor`, protocol);
    await caller.system.close();
    assert.is(ref.tell(echo(1)), false);
    await turns(20);
    assert.is(caller.network.dialed, 0);
    assert.equal(actor.received.all, []);
  }));

test("keepLink on a closed system does not connect", () =>
  withSystems(async (start) => {
    const [home, caller] = [await start("home"), await start("caller")];
    const actor = testActor(caller.system);
    await caller.system.close();
    const release = actor.context.keepLink(home.url);
    await turns(20);
    release();
    await caller.network.changes.until("no connections", () => caller.network.open === 0);
    assert.is(caller.network.dialed, 0);
  }));

test("a system that is closed while it starts to listen stops listening", async () => {
  const ports: number[] = [];
  await withSystems(async (start) => {
    const slow = Promise.withResolvers<void>();
    const starting = start("home", {
      environment: {
        network: {
          connect: network.connect,
          listen: async (options, accept) => {
            const listener = await network.listen(options, accept);
            ports.push(listener.port);
            listeners.add(listener);
            await slow.promise;
            return listener;
          },
        },
      },
      onCreate: (system) => {
        closing = listeners.first(1).then(async () => {
          const closed = system.close();
          slow.resolve();
          await closed;
        });
      },
    });
    await starting.catch(() => {}); // It may reject because the system was closed.
    await closing;
  });
  const end = connect(network, `ws://127.0.0.1:${ports[0]}`);
  const event = await end.events.first(1);
  const [listener] = listeners.all;
  await listener?.close();
  end.socket.terminate();
  assert.is(event[0]?.type, "close");
});

const listeners = new Events<{ close(): Promise<void> }>();
let closing: Promise<void> = Promise.resolve();

test.real("a process that has closed its systems ends by itself, without waiting for a timeout", async () => {
  const program = path.join(import.meta.dirname, "closing-program.ts");
  const child = spawn(process.execPath, [...RUNTIME_ARGUMENTS, program]);
  let output = "";
  const read = (chunk: Buffer): void => {
    output += chunk.toString();
  };
  child.stdout.on("data", read);
  child.stderr.on("data", read);
  const code = await new Promise<number | null>((resolve) => child.once("close", resolve));
  assert.is(code, 0, output);
  assert.match(output, "open request: CLOSED");
});

test.after(closeServers);
test.run();
