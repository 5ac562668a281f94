/** The window of a link, on a model of a network with a rate and a round trip. */

// @heavy

import * as assert from "uvu/assert";
import { FlowControl, isTransferring } from "../../../src/transport/link/flow-control.ts";
import { LinkKind, parseFrames, TrafficClass } from "../../../src/transport/link/frame.ts";
import { ManualClock } from "../../support/network.ts";
import { frameOf } from "../../support/peers.ts";
import { suite } from "../../support/suite.ts";

const test = suite("link: flow control");

const MESSAGE = 16;

/** One direction of a link. Acknowledgements return without a limit on their rate. */
class Path {
  readonly clock = new ManualClock();
  readonly sender: FlowControl;
  readonly receiver: FlowControl;
  /** The size of each frame that has arrived. */
  readonly arrived: number[] = [];
  /** The longest time for which a control frame would have waited. */
  longestQueueMs = 0;
  acknowledgements = 0;
  /** The receiver reads only at multiples of this time. */
  blockMs = 0.001;
  isBatched = false;
  mbit: number;
  tripMs: number;
  #freeAtMs = 0;

  constructor(mbit: number, tripMs: number) {
    this.mbit = mbit;
    this.tripMs = tripMs;
    const limits = { maxFrameBytes: 1e6, maxPartBytes: 65_536 };
    const options = { ...limits, clock: this.clock, isBatched: () => this.isBatched, flush() {}, onIncomplete() {} };
    this.sender = new FlowControl({ ...options, send: (frame) => this.#transmit(frame) });
    this.receiver = new FlowControl({ ...options, send() {} });
    this.sender.addRoundTrip(tripMs);
  }

  push(bytes: number, traffic: TrafficClass = TrafficClass.call): void {
    this.sender.push(frameOf({ kind: MESSAGE, body: new Uint8Array(bytes), traffic }));
  }

  /** Sends frames of 900 kB. Returns the time until the last of them has arrived. */
  transfer(count: number): number {
    const [startMs, expected] = [this.clock.nowMs(), this.arrived.length + count];
    for (let i = 0; i < count; i++) this.push(900_000);
    this.runUntil(() => this.arrived.length === expected);
    const tookMs = this.clock.nowMs() - startMs;
    this.runUntil(() => this.clock.timers === 0);
    return tookMs;
  }

  runUntil(isDone: () => boolean): void {
    while (!isDone()) {
      assert.is.not(this.clock.nextMs, null, "the link is stuck");
      this.clock.advance((this.clock.nextMs ?? 0) + 1e-6);
    }
  }

  #transmit(bytes: Uint8Array): void {
    const { clock, receiver, sender } = this;
    this.#freeAtMs = Math.max(this.#freeAtMs, clock.nowMs()) + bytes.byteLength / (this.mbit * 125);
    this.longestQueueMs = Math.max(this.longestQueueMs, this.#freeAtMs - clock.nowMs());
    const readMs = Math.ceil((this.#freeAtMs + this.tripMs / 2) / this.blockMs) * this.blockMs;
    clock.setTimer(readMs - clock.nowMs(), () => {
      for (const frame of parseFrames(bytes)) {
        const whole = frame.kind === MESSAGE ? receiver.receive(frame) : null;
        if (whole !== null) this.arrived.push(whole.body.byteLength);
        if (frame.kind !== LinkKind.mark || !receiver.receiveMark(frame)) continue;
        this.acknowledgements++;
        for (const acknowledgement of parseFrames(receiver.takeAcknowledgement() as Uint8Array)) {
          clock.setTimer(this.tripMs / 2, () => sender.receiveAcknowledgement(acknowledgement));
        }
      }
    });
  }
}

/** The time that frames of 900 kB need at least. */
const idealMs = ({ mbit, tripMs }: Path, count: number): number => (count * 900_000) / (mbit * 125) + tripMs / 2;

for (const [mbit, tripMs] of [
  [0.5, 20],
  [2, 150],
  [100, 150],
  [10, 600],
] as const) {
  test(`a link with ${mbit} Mbit/s and ${tripMs} ms is filled, and control frames wait for less than a second`, () => {
    const path = new Path(mbit, tripMs);
    const count = Math.ceil(mbit / 5);
    path.transfer(3 * count);
    const tookMs = path.transfer(count);
    assert.ok(tookMs < (tripMs > 500 ? 1.3 : 1.1) * idealMs(path, count), `${tookMs} ms`);
    assert.ok(path.longestQueueMs < 1_000, `${path.longestQueueMs} ms`);
  });
}

test("a link that becomes slow after a fast transfer sends little before it notices that", () => {
  const path = new Path(1_000, 5);
  path.transfer(5);
  Object.assign(path, { mbit: 0.5, tripMs: 80 });
  path.transfer(1);
  assert.ok(path.longestQueueMs < 1_000, `${path.longestQueueMs} ms`);
});

test("a fast link with long round trips forgets its window after a pause", () => {
  const path = new Path(100, 150);
  path.transfer(10);
  path.clock.advance(60_000);
  Object.assign(path, { mbit: 0.5, longestQueueMs: 0 });
  path.transfer(1);
  assert.ok(path.longestQueueMs < 1_000, `${path.longestQueueMs} ms`);
});

test("a delay that a smaller window does not shorten leaves a link usable", () => {
  const rerouted = new Path(10, 1);
  rerouted.tripMs = 600;
  const tookMs = rerouted.transfer(1);
  assert.ok(tookMs < 8_000, `${tookMs} ms`);
  const blocked = Object.assign(new Path(1_000, 1), { blockMs: 2_000 });
  const blocks = blocked.transfer(1) / blocked.blockMs;
  assert.ok(blocks < 7, `${blocks} blocks`);
});

test("marks that arrive in batches, as through a table, do not make a slow link look fast", () => {
  const path = Object.assign(new Path(0.5, 20), { blockMs: 1_000, isBatched: true });
  path.transfer(1);
  assert.ok(path.longestQueueMs < 1_000, `${path.longestQueueMs} ms`);
});

test("a call overtakes bulk data, and the parts of both arrive whole", () => {
  const path = new Path(1, 20);
  path.push(900_000, TrafficClass.bulk);
  path.push(50_000);
  path.runUntil(() => path.arrived.length === 2);
  assert.equal(path.arrived, [50_000, 900_000]);
});

test("a little data needs no message for its acknowledgement", () => {
  const path = new Path(1, 20);
  for (let i = 0; i < 10; i++) path.push(1_000);
  path.runUntil(() => path.clock.timers === 0);
  assert.equal([path.arrived.length, path.acknowledgements], [10, 0]);
  assert.is.not(path.receiver.takeAcknowledgement(), null);
});

test("both sides know of a slow transfer while it runs, and a fast transfer does not count", () => {
  const areTransferring = ({ sender, receiver, clock }: Path) =>
    [sender, receiver].map(({ transferMs }) => isTransferring(transferMs, clock.nowMs()));
  const path = new Path(1_000, 1);
  path.transfer(1);
  assert.equal(areTransferring(path), [false, false]);
  path.mbit = 1;
  for (let i = 0; i < 1_000; i++) path.push(500);
  path.clock.advance(3_000);
  assert.equal(areTransferring(path), [true, true]);
  path.clock.advance(4_000);
  assert.equal(areTransferring(path), [false, false]);
});

test.run();
