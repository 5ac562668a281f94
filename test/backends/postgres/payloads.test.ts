/** Packets that travel as the payloads of notifications, between two endpoints. */

import { randomBytes } from "node:crypto";
import pg from "pg";
import * as assert from "uvu/assert";
import { DatabaseConnection } from "../../../src/backends/postgres/connection.ts";
import { openDriver } from "../../../src/backends/postgres/driver.ts";
import { createMessages, MessageTable } from "../../../src/backends/postgres/messages.ts";
import { Payloads } from "../../../src/backends/postgres/payloads.ts";
import { TableNetwork } from "../../../src/backends/postgres/table-network.ts";
import { messageOf } from "../../../src/base/errors.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { eventually } from "../../support/network.ts";
import { sharedPostgres } from "../../support/postgres.ts";
import { afterTest, suite } from "../../support/suite.ts";

const test = suite("PostgreSQL: payloads");
const getServer = sharedPostgres(test);

const OPTIONS = { maxMessageBytes: 1 << 20, maxConnections: 10, port: 0 } as never;
let schemas = 0;

/** Links a dialer to a listener that sends each message back. A database user without any rights listens to both. */
async function openLink() {
  const server = await getServer();
  const schema = `s${++schemas}`;
  await server.sql(`CREATE SCHEMA ${schema}; ${createMessages(schema)}; CREATE USER ${schema} PASSWORD 'outsider'`);
  const driver = await openDriver(server.url);
  const createEndpoint = () => {
    const connection = new DatabaseConnection(driver, schema, realEnvironment);
    const table = new MessageTable(connection, schema, realEnvironment.clock);
    const network = new TableNetwork(table, realEnvironment);
    afterTest(() => network.close());
    return { connection, table, network, address: network.address };
  };
  const [dialer, listener] = [createEndpoint(), createEndpoint()];

  const outsider = new pg.Client(Object.assign(new URL(server.url), { username: schema, password: "outsider" }).href);
  await outsider.connect();
  afterTest(() => outsider.end());
  const overheard: { channel: string; payload: string }[] = [];
  let onLast = (): void => {};
  outsider.on("notification", ({ channel, payload }) => {
    if (channel === "last") onLast();
    else if (payload) overheard.push({ channel, payload });
  });
  await outsider.query(`LISTEN "${dialer.address}"; LISTEN "${listener.address}"; LISTEN last`);

  const heard: Uint8Array[] = [];
  const echoed: Uint8Array[] = [];
  const closed = Promise.withResolvers<string>();
  let onEcho = (): void => {};
  await listener.network.listen(OPTIONS, (accepted) => {
    const onMessage = (message: Uint8Array): void => {
      heard.push(message);
      accepted.send(message);
    };
    accepted.handle({ onMessage, onText: () => {}, onClose: () => {} });
  });
  const socket = dialer.network.connect(listener.address, OPTIONS, {
    onOpen: () => {},
    onMessage: (message) => {
      echoed.push(message);
      onEcho();
    },
    onText: () => {},
    onClose: (_, reason) => closed.resolve(reason),
  });
  /** Resolves when this many messages have come back. */
  const untilEchoed = (count: number) =>
    new Promise<void>((resolve, reject) => {
      onEcho = () => echoed.length >= count && resolve();
      onEcho();
      void closed.promise.then((reason) => reject(new Error(reason)));
    });
  const echo = (message: Uint8Array = Buffer.from("hello")): Promise<void> => {
    socket.send(message);
    return untilEchoed(echoed.length + 1);
  };
  /** Returns the payloads since the last call. Notifications arrive in the order of their commits. */
  const takeOverheard = async () => {
    const isLast = new Promise<void>((resolve) => (onLast = resolve));
    await Promise.all([outsider.query("NOTIFY last"), isLast]);
    return overheard.splice(0);
  };
  for (let i = 0; i < 3; i++) await echo(); // The ends agree on their keys.
  await takeOverheard();
  heard.length = 0;
  echoed.length = 0;
  return { server, dialer, listener, outsider, socket, heard, echoed, echo, untilEchoed, takeOverheard };
}

function agree() {
  const [dialer, listener] = [new Payloads(true), new Payloads(false)];
  listener.hear(dialer.offer());
  dialer.hear(listener.offer());
  return { dialer, listener };
}

const PACKET = Uint8Array.from({ length: 1_000 }, (_, i) => i);

test("only the peer opens a payload, and only if no byte has changed", () => {
  const { dialer, listener } = agree();
  const payload = dialer.seal(PACKET) as string;
  assert.equal(listener.open(payload), PACKET);
  assert.is.not(dialer.seal(PACKET), payload);
  assert.is(dialer.open(payload), null);
  assert.is(agree().listener.open(payload), null);
  const bytes = Uint8Array.fromBase64(payload);
  for (const i of bytes.keys()) {
    assert.is(listener.open(bytes.with(i, (bytes[i] as number) ^ 1).toBase64()), null, `byte ${i}`);
    assert.is(listener.open(bytes.subarray(0, i).toBase64()), null, `${i} bytes`);
  }
});

test("an end seals nothing until its peer can open it", () => {
  const [dialer, listener] = [new Payloads(true), new Payloads(false)];
  assert.is(listener.offer(), "");
  listener.hear("not a key");
  assert.is(listener.offer(), "");
  listener.hear(dialer.offer());
  assert.equal([dialer.seal(PACKET), listener.seal(PACKET)], [null, null]);
  dialer.hear(listener.offer());
  listener.open(dialer.seal(PACKET) as string);
  assert.equal(dialer.open(listener.seal(PACKET) as string), PACKET);
});

test("a peer that does not answer gets at most 64 KiB and one more packet as payloads", () => {
  const { dialer } = agree();
  const sealed = Array.from({ length: 100 }, () => dialer.seal(PACKET));
  assert.is(sealed.indexOf(null), 66);
  dialer.hear("");
  assert.ok(dialer.seal(PACKET));
});

test.slow("another user of the database can neither read, nor change, nor repeat a payload", async () => {
  const { outsider, heard, echoed, echo, takeOverheard } = await openLink();
  const secret = "the password is swordfish";
  await echo(Buffer.from(secret));
  const overheard = await takeOverheard();
  assert.is(overheard.length, 2);
  for (const { payload } of overheard) {
    assert.not.ok(Buffer.from(payload.split(" ").at(-1) as string, "base64").includes(secret));
    const name = payload.slice(0, payload.lastIndexOf(" "));
    const forged = [payload, payload.slice(0, -8), `${name} ${randomBytes(90).toBase64()}`, `${name} `, name, "ü", " "];
    for (const { channel } of overheard) {
      for (const text of forged) await outsider.query("SELECT pg_notify($1, $2)", [channel, text]);
    }
  }
  await echo(Buffer.from("next"));
  for (const messages of [heard, echoed]) {
    assert.equal(
      messages.map((message) => Buffer.from(message).toString()),
      [secret, "next"],
    );
  }
});

test.slow("messages keep their order, whether they travel in payloads or in rows", async () => {
  const { socket, echoed, echo, untilEchoed, takeOverheard } = await openLink();
  const sent: Uint8Array[] = [];
  const create = (size: number) => sent[sent.push(new Uint8Array(size).fill(100 + (sent.length % 100))) - 1];
  // A packet has about 50 bytes beside its messages, so these sizes include the largest payload.
  for (let size = 5_830; size < 5_860; size++) await echo(create(size));
  const { length } = await takeOverheard();
  assert.ok(length > 0 && length < 2 * sent.length, `${length} payloads`);
  for (let i = 0; i < 300; i++) {
    socket.send(create([20, 7_000, 300, 20, 40_000][i % 5] as number) as Uint8Array);
    await untilEchoed(sent.length - (i % 4));
  }
  await untilEchoed(sent.length);
  assert.ok(Buffer.concat(echoed).equals(Buffer.concat(sent)));
});

test.slow("a link breaks if the session that gets its payloads is replaced", async () => {
  const { dialer, echo } = await openLink();
  await dialer.connection.close();
  assert.is(await echo().catch(messageOf), "the database has lost a message");
});

test.slow("a link breaks at its next row if the listener has closed it, and the final packet was lost", async () => {
  const { listener, echo } = await openLink();
  const { table } = listener;
  const exchange = table.exchange.bind(table);
  const lost = Promise.withResolvers<void>();
  table.exchange = (address, signal, prepare) =>
    exchange(address, signal, () => {
      prepare(true); // Closes the link as after a failed statement.
      table.exchange = exchange;
      lost.resolve();
      return { packets: [], mustLook: true };
    });
  await lost.promise;
  assert.is(await echo(new Uint8Array(7_000).fill(100)).catch(messageOf), "the database has lost a message");
});

test.slow("payloads do not fill the queue of notifications while a listening session is in a transaction", async () => {
  const { server, outsider, echo, takeOverheard } = await openLink();
  const getUsage = async () =>
    Number((await server.sql("SELECT pg_notification_queue_usage() AS usage"))[0]?.["usage"]);
  const sendMegabytes = async (): Promise<void> => {
    for (let i = 0; i < 3; i++) await echo(new Uint8Array(600_000).fill(100));
  };
  await outsider.query("BEGIN");
  await server.sql("SELECT count(pg_notify('filler', i || repeat('x', 7000))) FROM generate_series(1, 11000) i");
  await sendMegabytes();
  const before = await getUsage();
  for (let i = 0; i < 20; i++) await echo(new Uint8Array(5_000).fill(100));
  const grownBytes = ((await getUsage()) - before) * 8 * 2 ** 30;
  assert.ok(grownBytes < 20_000, `${grownBytes} bytes`);

  await outsider.query("COMMIT");
  await eventually("payloads again", async () => {
    await sendMegabytes();
    await echo();
    return (await takeOverheard()).length > 0;
  });
});

test.slow("a session keeps its frequent statements, and plans them again before the tables can grow far", async () => {
  const { server, dialer, echo } = await openLink();
  const query = (text: string) => dialer.connection.run(null, (query) => query(text));
  const send = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) await echo(new Uint8Array(7_000).fill(100));
  };
  const explain = async (): Promise<string> => {
    const [{ name } = {}] = await query("SELECT name FROM pg_prepared_statements WHERE statement ~ '^\\s*DELETE'");
    return JSON.stringify(await query(`EXPLAIN EXECUTE ${name}('unused', 5000)`));
  };
  await server.sql(`VACUUM ANALYZE s${schemas}.messages`);
  await server.sql(`ALTER TABLE s${schemas}.messages SET (autovacuum_enabled = off)`);
  await query("SET plan_cache_mode = force_generic_plan");
  assert.match(await explain(), "Seq Scan");
  await server.sql(`INSERT INTO s${schemas}.messages SELECT 'ended' || i, '', now() FROM generate_series(1, 5000) i`);
  await send(260);
  assert.not.match(await explain(), "Seq Scan");
});

test.run();
