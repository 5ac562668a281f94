/** The items that a gateway holds for a page that confirms nothing. */

import * as assert from "uvu/assert";
import type { Socket } from "../../src/base/environment.ts";
import { BrowserOutput, type ItemSource } from "../../src/gateway/browser-output.ts";
import { ManualClock } from "../support/network.ts";
import { suite } from "../support/suite.ts";

const test = suite("gateway: held items");

const SOURCES = 1_000;

function createOutput() {
  const clock = new ManualClock();
  const socket = { bufferedBytes: 0, send: () => {} } as unknown as Socket;
  const output = new BrowserOutput(socket, clock, { add: () => {}, isExceeded: () => false });
  const skipped = new Set<ItemSource>();
  const createSource = (): ItemSource => {
    const source: ItemSource = {
      heldBytes: 0,
      toleratedBytes: 0,
      hasEnded: () => skipped.has(source),
      skip: () => void skipped.add(source),
    };
    return source;
  };
  const add = (source: ItemSource, bytes: number): void =>
    output.addItem({ type: "item", id: 1, value: new Uint8Array(bytes) }, 1, source);
  return { clock, output, skipped, createSource, add };
}

test("a congested page skips many subscriptions in each search of its items, and needs only a few searches", () => {
  const { skipped, createSource, add } = createOutput();
  const sources = Array.from({ length: SOURCES }, createSource);
  const counts = new Set<number>();
  for (let round = 0; round < 250; round++) {
    for (const source of sources) {
      if (!skipped.has(source)) add(source, 1);
      counts.add(skipped.size);
    }
  }
  assert.ok(skipped.size > SOURCES / 2 && counts.size < 10, `${counts.size} searches have skipped ${skipped.size}`);
});

test("a late page skips all subscriptions that it has to in one turn, and keeps the quiet one", () => {
  const { clock, output, skipped, createSource, add } = createOutput();
  const [quiet, ...busy] = Array.from({ length: SOURCES }, createSource) as [ItemSource, ...ItemSource[]];
  for (let round = 0; round < 10; round++) for (const source of busy) add(source, 200);
  add(quiet, 1);
  clock.advance(4_000);
  output.flush();
  const count = skipped.size;
  output.flush();
  assert.equal([count > SOURCES / 2, skipped.size, skipped.has(quiet)], [true, count, false]);
});

test.run();
