/** The outbox while cluster version 1 is active, with a table in memory. */

import * as assert from "uvu/assert";
import { Mover } from "../../../src/backends/postgres/mover.ts";
import type { OutboxRow, RowMark } from "../../../src/backends/postgres/outbox.ts";
import { standardClock } from "../../../src/base/async/clock.ts";
import { addToOutbox } from "../../../src/features/queue/caller/outbox.ts";
import { startRelease } from "../../features/one-node.ts";
import { codeOf, eventually } from "../../support/network.ts";
import { virtualSuite } from "../../support/suite.ts";

const test = virtualSuite("PostgreSQL: outbox in cluster version 1");

test("a transaction inserts no job with an order key, and inserts other jobs", async () => {
  const [version, environment] = [{ hasVersion2: async () => false }, { clock: standardClock }];
  const inserted: unknown[] = [];
  const client = { version, environment, outbox: { add: (_: object, __: object, rows: []) => inserted.push(...rows) } };
  const job = { id: "1", data: "0", delayMs: 0 };
  const add = (more: object) =>
    addToOutbox(client as never, { queue: "q", maxJobs: 9, maxBytes: 99 }, {}, {}, [{}], [[{ ...job, ...more }]]);
  assert.is(await codeOf(add({ orderKey: "k" })), "NOT_SUPPORTED");
  await add({});
  assert.equal(inserted, [job]);
});

test("a row of plain SQL with an order key is rejected, and holds up no other row", async () => {
  await using node = await startRelease(1);
  const toRow = (options: string, position: number): OutboxRow => {
    const id = `${position}`;
    return { receipt: id, queue: "q", id, position, data: "0", options, state: "new", ageMs: 0 };
  };
  let rows = ["{}", '{"orderKey": "k"}', "{}"].map(toRow);
  const marked: RowMark[] = [];
  const table = {
    read: async () => ({ rows, isUsed: true }),
    async delete(receipts: readonly string[]) {
      rows = rows.filter(({ receipt }) => !receipts.includes(receipt));
    },
    async mark(marks: readonly RowMark[]) {
      marked.push(...marks);
      await table.delete(marks.map(({ receipt }) => receipt));
    },
  };
  const stopped = new AbortController();
  const moving = new Mover(table as never, standardClock, null).run(node.client, stopped.signal);
  await eventually("an empty table", () => rows.length === 0);
  stopped.abort();
  await moving;
  assert.match(
    marked.map(({ receipt, state, reason }) => `${receipt} ${state} ${reason}`).join(),
    /^1 rejected `orderKey` needs/,
  );
  assert.equal(
    (await node.client.queue("q").getJobs({ state: "waiting" })).map(({ id }) => id),
    ["0", "2"],
  );
});

test.run();
