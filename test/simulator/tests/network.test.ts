/** The simulated network: cuts, slow links, broken connections and paused processes. */

// @node-only

import * as assert from "uvu/assert";
import type { Socket } from "../../../src/base/environment.ts";
import { suite } from "../../support/suite.ts";
import { SimulatedNetwork } from "../engine/network.ts";
import { Prng } from "../engine/prng.ts";
import { Process } from "../engine/process.ts";
import { Scheduler } from "../engine/scheduler.ts";

const test = suite("simulation: network");

interface Connection {
  readonly scheduler: Scheduler;
  readonly network: SimulatedNetwork;
  readonly a: Process;
  readonly b: Process;
  /** The socket of `a`. */
  readonly socket: Socket;
  /** The virtual time at which each message arrived at `b`. */
  readonly arrivals: number[];
  /** The close code that each end has received. */
  readonly closeCodes: { a?: number; b?: number };
}

/** Connects `a` to `b`. */
async function connect(prepare: (network: SimulatedNetwork) => void = () => {}): Promise<Connection> {
  const scheduler = new Scheduler();
  const network = new SimulatedNetwork(scheduler, new Prng(1));
  const [a, b] = [
    new Process(scheduler, network, new Prng(2), { name: "a" }),
    new Process(scheduler, network, new Prng(2), { name: "b" }),
  ];
  prepare(network);
  const arrivals: number[] = [];
  const closeCodes: Connection["closeCodes"] = {};
  await b.environment.network.listen(
    { host: "b", port: 1, allowedOrigins: [], maxConnections: 9, maxMessageBytes: 1e6 },
    (accepted) =>
      accepted.handle({
        onMessage: () => arrivals.push(scheduler.nowMs),
        onText: () => {},
        onClose: (code) => {
          closeCodes.b = code;
        },
      }),
  );
  let isOpen = false;
  const socket = a.environment.network.connect(
    "ws://b:1",
    { maxMessageBytes: 1e6 },
    {
      onOpen: () => {
        isOpen = true;
      },
      onMessage: () => {},
      onText: () => {},
      onClose: (code) => {
        closeCodes.a = code;
      },
    },
  );
  await scheduler.run(1_000, () => isOpen);
  return { scheduler, network, a, b, socket, arrivals, closeCodes };
}

const bytes = (count: number): Uint8Array => new Uint8Array(count);

test("a link that was cut twice is restored when both cuts have ended, and delivers the waiting message", async () => {
  const { scheduler, network, socket, arrivals } = await connect();
  const [endFirst, endSecond] = [network.cut("a", "b"), network.cut("a", "b")];
  socket.send(bytes(1));
  endFirst();
  endFirst();
  await scheduler.run(scheduler.nowMs + 1_000);
  assert.equal([arrivals.length, network.isCut("a", "b"), network.isCut("b", "a")], [0, true, false]);
  endSecond();
  await scheduler.run(scheduler.nowMs + 1_000);
  assert.equal([arrivals.length, network.isCut("a", "b")], [1, false]);
});

test("the slowest of several slowdowns determines the speed of a link", async () => {
  const { scheduler, network, socket, arrivals } = await connect();
  const startMs = scheduler.nowMs;
  const endFast = network.slowDown("a", "b", { bytesPerMs: 10 });
  const endSlow = network.slowDown("a", "b", { bytesPerMs: 1 });
  for (let i = 0; i < 3; i++) socket.send(bytes(100));
  await scheduler.run(startMs + 1_000);
  const [first = 0, second = 0, third = 0] = arrivals.map((atMs) => atMs - startMs);
  assert.ok(first >= 100 && second >= first + 90 && third >= second + 90, `${arrivals}`);
  endSlow();
  const restartMs = scheduler.nowMs;
  socket.send(bytes(100));
  await scheduler.run(restartMs + 1_000);
  const tookMs = (arrivals.at(-1) ?? 0) - restartMs;
  assert.ok(tookMs >= 10 && tookMs < 100, `${tookMs} ms`);
  endFast();
});

test("the end of another slowdown does not delay messages that are already waiting", async () => {
  const { scheduler, network, socket, arrivals } = await connect();
  const startMs = scheduler.nowMs;
  network.slowDown("a", "b", { bytesPerMs: 1 });
  const endOpposite = network.slowDown("b", "a", { bytesPerMs: 1 });
  const endSlower = network.slowDown("a", "b", { bytesPerMs: 0.9 });
  socket.send(bytes(900));
  await scheduler.run(startMs + 950);
  endOpposite();
  endSlower();
  socket.send(bytes(10));
  await scheduler.run(startMs + 5_000);
  const [first = 0, second = 0] = arrivals.map((atMs) => atMs - startMs);
  assert.ok(first <= 1_010 && second <= 1_900 && second >= first, `${first} ${second}`);
});

test("waiting messages are sent at full speed as soon as the slowdown has ended", async () => {
  const { scheduler, network, socket, arrivals } = await connect();
  network.slowDown("a", "b", { bytesPerMs: 0.001 });
  socket.send(bytes(100));
  await scheduler.run(scheduler.nowMs + 100);
  assert.is(arrivals.length, 0);
  network.heal();
  await scheduler.run(scheduler.nowMs + 100);
  assert.is(arrivals.length, 1);
});

test("heal delivers the messages that a cut has held back", async () => {
  const { scheduler, network, socket, arrivals } = await connect();
  network.cut("a", "b");
  socket.send(bytes(1));
  await scheduler.run(scheduler.nowMs + 1_000);
  network.heal();
  await scheduler.run(scheduler.nowMs + 1_000);
  assert.is(arrivals.length, 1);
});

test("a message at a paused process counts as unread, a message behind a cut does not", async () => {
  const { scheduler, network, b, socket } = await connect();
  b.pause(500);
  socket.send(bytes(10));
  await scheduler.run(scheduler.nowMs + 300);
  assert.equal(
    [network.hasUnreadFor("a", "b", 200), network.hasUnreadFor("a", "b", 400), network.hasUnreadFor("b", "a", 200)],
    [true, false, false],
  );
  await scheduler.run(scheduler.nowMs + 300);
  assert.not(network.hasUnreadFor("a", "b", 0));
  network.cut("a", "b");
  socket.send(bytes(10));
  await scheduler.run(scheduler.nowMs + 300);
  assert.not(network.hasUnreadFor("a", "b", 200));
});

test("one end of a half-open connection notices the loss when it sends a message", async () => {
  const { scheduler, network, socket, closeCodes } = await connect();
  network.reset("b", "a", false);
  await scheduler.run(scheduler.nowMs + 1_000);
  assert.equal(closeCodes, { b: 1006 });
  socket.send(bytes(1));
  await scheduler.run(scheduler.nowMs + 1_000);
  assert.equal(closeCodes, { a: 1006, b: 1006 });
});

test("a process that has exited cannot occupy a port", async () => {
  const scheduler = new Scheduler();
  const network = new SimulatedNetwork(scheduler, new Prng(1));
  const options = { host: "a", port: 1, allowedOrigins: [], maxConnections: 9, maxMessageBytes: 1e6 };
  const start = (): Process => new Process(scheduler, network, new Prng(2), { name: "a" });
  const exited = start();
  exited.kill(true);
  void exited.environment.network.listen(options, () => {});
  assert.is((await start().environment.network.listen(options, () => {})).port, 1);
});

test("a paused process receives all messages in order right after the pause", async () => {
  const { scheduler, b, socket, arrivals } = await connect();
  const endMs = scheduler.nowMs + 500;
  b.pause(500);
  for (let i = 0; i < 3; i++) socket.send(bytes(10));
  await scheduler.run(endMs + 1_000);
  assert.equal(arrivals, [endMs, endMs, endMs]);
});

test("the rest of an event that a pause follows does not see the time at the end of the pause", async () => {
  const { scheduler, a } = await connect();
  const { clock } = a.environment;
  const startMs = scheduler.nowMs;
  const readings: number[] = [];
  const read = (): void => void readings.push(Math.round(a.virtualTimeOf(clock.nowMs()) - startMs));
  clock.setTimer(1, read);
  a.pause(500);
  read();
  await scheduler.run(startMs + 1_000);
  assert.equal(readings, [0, 500]);
});

test("time that a process spends in an event advances its clock and delays its timers", async () => {
  const { scheduler, a } = await connect();
  const { clock } = a.environment;
  const beforeMs = clock.nowMs();
  let firedMs = 0;
  clock.setTimer(1, () => {
    firedMs = scheduler.nowMs;
  });
  const startMs = scheduler.nowMs;
  a.spendTime(100);
  assert.ok(clock.nowMs() > beforeMs + 50);
  await scheduler.run(startMs + 1_000);
  assert.is(firedMs, startMs + 100);
});

test("a broken proxy accepts a connection, delivers some messages, and then closes both ends with its code", async () => {
  const proxy = { getMessageCount: () => 2, closeCode: 1011 };
  const { scheduler, socket, arrivals, closeCodes } = await connect((network) =>
    network.addBrokenProxy("a", "b", proxy),
  );
  for (let i = 0; i < 4; i++) socket.send(bytes(1));
  await scheduler.run(scheduler.nowMs + 1_000);
  assert.equal([arrivals.length, closeCodes], [2, { a: 1011, b: 1011 }]);
});

test.run();
