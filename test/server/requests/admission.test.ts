/** Which commands and reads may enter a node, and with which error the others are rejected. */

import * as assert from "uvu/assert";
import { ConclaveError, retryAfterMs } from "../../../src/base/errors.ts";
import { type Entry, EntryKind, logIndex, term } from "../../../src/raft/index.ts";
import { createParts } from "../../../src/server/parts.ts";
import { encodeBatch, encodeEntryData } from "../../../src/transport/protocol/entry.ts";
import { suite } from "../../support/suite.ts";
import { type ContextOptions, createContext, createPeer, follow, lead } from "../context.ts";

const test = suite("node: admission");

/** The code with which a check fails; "accepted" if it does not. */
function codeOf(check: () => unknown): string {
  try {
    check();
    return "accepted";
  } catch (error) {
    assert.ok(error instanceof ConclaveError, String(error));
    return error.code;
  }
}

function setUp(options: ContextOptions = {}) {
  const context = createContext(options);
  lead(context.raft);
  const { admission } = createParts(context);
  return { ...context, admission, command: () => codeOf(() => admission.checkCommand(null)) };
}

test("only the leader accepts commands, and others name it", () => {
  const { raft, peers, admission, command } = setUp();
  assert.is(command(), "accepted");
  follow(raft, null);
  assert.throws(() => admission.checkCommand(null), /No leader is known/);
  follow(raft, "n2");
  peers.add(createPeer("n2"));
  assert.throws(() => admission.checkCommand(null), /n2 is the leader/);
});

test("the renewals of one connection can't use up the limit for pending commands, although each may need an entry", () => {
  const { admission, limits } = setUp();
  const link = createPeer("a");
  while (codeOf(() => admission.checkRenewal(link)) === "accepted") admission.renewals.add(link, 21);
  assert.ok(admission.renewals.size <= limits.maxLinkProposals);
  admission.checkRenewal(createPeer("b"));
});

test("commands are rejected while no quorum has space on its disks", () => {
  const { admission, command } = setUp();
  admission.setDiskFull("n1", true);
  assert.equal([command(), admission.isDiskFull()], ["accepted", true]);
  admission.setDiskFull("n3", true);
  assert.throws(() => admission.checkCommand(null), /The disks of n1, n3 are full/);
  assert.is(
    codeOf(() => admission.checkRead()),
    "accepted",
  );
  admission.setDiskFull("n3", false);
  assert.is(command(), "accepted");
});

test("commands are rejected while too much waits for the leader's disk, although others may commit it", () => {
  const { clock, admission, command } = setUp({ limits: { maxProposalBytes: 1_000 } });
  const entry: Entry = { index: logIndex(1), term: term(1), kind: EntryKind.command, data: new Uint8Array(468) };
  const bytes = admission.addWrite([entry]);
  assert.is(command(), "accepted");
  admission.addWrite([entry]);
  assert.throws(() => admission.checkCommand(null), /leader's disk/);
  clock.advance(60_000);
  admission.completeWrite(bytes);
  assert.is(command(), "accepted", "the age of a write does not matter");
});

test("a batch needs an open session, valid numbers, and a size that fits into a message", () => {
  const { replicated, admission } = setUp({ limits: { maxSessionWindow: 4, maxMessageBytes: 3_000 } });
  replicated.apply(1, encodeEntryData({ type: "open-session" }));
  replicated.apply(2, null);
  const batchOf = (changes: object, bytes = 1): Uint8Array => {
    const commands = [new Uint8Array(bytes)];
    return encodeBatch({ type: "commands", session: 1, floor: 1, first: 1, commands, ...changes });
  };
  const check = (batch: Uint8Array): string => codeOf(() => admission.checkBatch(batch));
  assert.is(admission.checkBatch(batchOf({})).session, 1);
  assert.is(check(batchOf({ session: 2 })), "SESSION_EXPIRED");
  assert.is(check(batchOf({ session: 3 })), "accepted", "its entry may not be applied yet");
  assert.is(check(batchOf({ first: 5 })), "BUSY");
  assert.is(check(batchOf({}, 3_000)), "TOO_LARGE");
  for (const invalid of [{ commands: [] }, { first: 0, floor: 0 }, { floor: 2 }, { first: Number.MAX_SAFE_INTEGER }]) {
    assert.is(check(batchOf(invalid)), "BAD_MESSAGE", JSON.stringify(invalid));
  }
  assert.is(check(encodeEntryData({ type: "open-session" })), "BAD_MESSAGE");
});

test("a batch of several commands is limited to the size that clients send, so that applying it does not take long", () => {
  const { replicated, admission } = setUp();
  replicated.apply(1, encodeEntryData({ type: "open-session" }));
  const check = (...sizes: readonly number[]): string => {
    const commands = sizes.map((bytes) => new Uint8Array(bytes));
    return codeOf(() =>
      admission.checkBatch(encodeBatch({ type: "commands", session: 1, floor: 1, first: 1, commands })),
    );
  };
  assert.is(check(1024 * 1024), "accepted");
  assert.is(check(512 * 1024 - 1, 1), "accepted");
  assert.is(check(512 * 1024, 1024), "TOO_LARGE");
});

test("a node that has not joined its cluster rejects reads for a moment", () => {
  const { raft, admission } = setUp();
  raft.isAdmitted = false;
  follow(raft, "n2");
  const error = (() => {
    try {
      return admission.checkRead();
    } catch (thrown) {
      return thrown;
    }
  })();
  assert.ok((retryAfterMs(error) ?? 0) > 0, String(error));
});

test.run();
