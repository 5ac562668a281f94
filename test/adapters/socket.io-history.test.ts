/** Connection state recovery of Socket.IO: the events that a client gets when it connects again. */

import * as assert from "uvu/assert";
import { EventHistory, type StoredEvent } from "../../src/adapters/socket.io/history.ts";
import { Prng } from "../simulator/engine/prng.ts";
import { ManualClock } from "../support/network.ts";
import { suite } from "../support/suite.ts";

const test = suite("adapters: history of socket.io");

const CHANGES = { connectedAt: "", joinedAt: [], leftAt: "" };
const SESSION = { namespace: "/", pid: "private", sid: "public", rooms: ["public"], data: null, changes: CHANGES };
const SESSION_MS = 1_000;

/** A server that has sent some events, but receives them later, in the order of `published`. */
class Server {
  readonly history: EventHistory;
  readonly #name: string;
  readonly #published: StoredEvent[];
  readonly #sent: StoredEvent[] = [];
  #received = 0;
  client: Client | null = null;

  constructor(name: string, clock: ManualClock, published: StoredEvent[]) {
    this.#name = name;
    this.#published = published;
    this.history = new EventHistory({ clock, server: name, sessionMs: SESSION_MS, eventMs: 2 * SESSION_MS });
  }

  send(text: string): void {
    const event = { namespace: "/", target: { rooms: [] }, data: [text] };
    this.#sent.push({ ...event, from: this.#name, number: this.history.nextNumber });
    this.history.send(event);
    this.client?.receive([text, this.history.offset]);
  }

  publish(): void {
    this.#published.push(...this.#sent.splice(0, 1));
  }

  receive(): void {
    const event = this.#published[this.#received];
    if (event === undefined) return;
    this.#received++;
    this.history.receive(event);
    if (event.from !== this.#name) this.client?.receive([...event.data, this.history.offset]);
  }

  publishAll(): void {
    while (this.#sent.length > 0) this.publish();
  }

  receiveAll(): void {
    while (this.#received < this.#published.length) this.receive();
  }
}

class Client {
  readonly events: unknown[] = [];
  offset = "";

  receive([text, offset]: readonly unknown[]): void {
    this.events.push(text);
    this.offset = String(offset);
  }
}

test("a client gets each event once, whichever server it connects to", () => {
  for (let seed = 1; seed <= 30; seed++) {
    const prng = new Prng(seed);
    const clock = new ManualClock();
    const published: StoredEvent[] = [];
    const servers = ["a", "b", "c"].map((name) => new Server(name, clock, published));
    const client = new Client();
    const sent: string[] = [];
    const send = (server: Server): void => {
      sent.push(`event ${sent.length}`);
      server.send(sent.at(-1) ?? "");
    };
    const receiveAll = (): void => {
      for (const server of servers) server.publishAll();
      for (const server of servers) server.receiveAll();
    };
    let server = prng.pick(servers);
    let isConnected = true;
    const disconnect = (): void => {
      server.client = null;
      for (const { history } of servers) history.addSession(SESSION);
    };
    const connect = (): void => {
      server.publishAll(); // Connecting takes longer than the last events of the server that the client has left.
      server = prng.pick(servers);
      server.receiveAll();
      const session = server.history.restore("/", SESSION.pid, client.offset);
      assert.ok(session, `seed ${seed}: the session is lost`);
      for (const packet of session.missedPackets) client.receive(packet);
      server.client = client;
    };
    for (const one of servers) one.send("first"); // So that all have a position.
    receiveAll();
    server.client = client;
    send(server);
    receiveAll();
    for (let step = 0; step < 400; step++) {
      clock.advance(prng.below(20));
      const action = prng.below(10);
      const any = prng.pick(servers);
      if (action < 3) send(any);
      else if (action < 5) any.publish();
      else if (action < 9) any.receive();
      else {
        if (isConnected) disconnect();
        else connect();
        isConnected = !isConnected;
      }
    }
    if (!isConnected) connect();
    receiveAll();
    assert.equal([...client.events].sort(), [...sent].sort(), `seed ${seed}`);
  }
});

/** Returns a server, and a client that has received one event and then lost its connection. */
function startWithLostClient(): { clock: ManualClock; server: Server; client: Client } {
  const clock = new ManualClock();
  const server = new Server("a", clock, []);
  const client = new Client();
  server.client = client;
  for (const text of ["first", "second"]) {
    server.send(text);
    server.publishAll();
    server.receiveAll();
  }
  server.client = null;
  return { clock, server, client };
}

test("a client can connect again after a long time without events for it", () => {
  const { clock, server, client } = startWithLostClient();
  for (let i = 0; i < 10; i++) {
    clock.advance(SESSION_MS);
    server.send(`event ${i}`);
    server.publishAll();
    server.receiveAll();
  }
  server.history.addSession(SESSION);
  const missed = server.history.restore("/", SESSION.pid, client.offset)?.missedPackets;
  assert.equal(
    missed?.map(([text]) => text),
    ["event 8", "event 9"],
  ); // The others have been deleted.
});

test("a client does not recover its session if events may be missing, after its time, or in another namespace", () => {
  const { clock, server, client } = startWithLostClient();
  const restore = (namespace = "/", offset = client.offset): unknown =>
    server.history.restore(namespace, SESSION.pid, offset);
  assert.is(restore(), null);
  server.history.addSession(SESSION);
  assert.is.not(restore(), null);
  assert.is(restore("/admin"), null);
  for (const offset of ["", "abc", "b:1 b 1", "a:3 a 3", "b:0 b 0", "a: a 0", "a:-1 a 0", `a:1 ${"x".repeat(999)} 1`])
    assert.is(restore("/", offset), null, offset);
  clock.advance(SESSION_MS + 1);
  assert.is(restore(), null);
  server.history.addSession(SESSION);
  assert.is.not(restore(), null);
  server.history.clear();
  assert.is(restore(), null);
});

test("a session is not recovered if its server could not publish an event", () => {
  const history = new EventHistory({
    clock: new ManualClock(),
    server: "b",
    sessionMs: SESSION_MS,
    eventMs: 2 * SESSION_MS,
  });
  const receive = (number: number): void =>
    history.receive({ namespace: "/", target: { rooms: [] }, data: [`${number}`], from: "a", number });
  receive(1);
  history.addSession(SESSION);
  receive(2);
  assert.is(history.restore("/", "private", "a:1 a 1")?.missedPackets.length, 1);
  receive(4);
  assert.is(history.restore("/", "private", "a:1 a 1"), null);
});

test.run();
