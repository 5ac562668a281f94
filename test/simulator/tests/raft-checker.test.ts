/** The checks of the Raft invariants report violations, and nothing else. */

// @node-only

import * as assert from "uvu/assert";
import { createConfiguration, createRaft, Log, logIndex, type Raft, term } from "../../../src/raft/index.ts";
import { DEFAULTS } from "../../raft/server.ts";
import { suite } from "../../support/suite.ts";
import { DurableLog } from "../checkers/durable-log.ts";
import { RaftChecker } from "../checkers/raft-checker.ts";

const test = suite("simulation: raft checker");

const NODES = ["n1", "n2", "n3"];

const INITIAL_STATE = {
  hardState: { term: term(0), votedFor: null, commitIndex: logIndex(0) },
  snapshot: {
    index: logIndex(0),
    term: term(0),
    configuration: createConfiguration(NODES.map((id) => ({ id, url: `ws://${id}` }))),
  },
  configurations: [],
  needsReset: false,
  isAdmitted: false,
};

interface Cluster {
  readonly checker: RaftChecker;
  /** The reported invariants. */
  readonly violations: string[];
  readonly rafts: ReadonlyMap<string, Raft>;
  /** Applies a command of an entry to a node. */
  apply(id: string, index: number, command?: number, result?: number): void;
}

/** Starts three servers that know ten committed entries. */
function startServers({ areAllRegistered = true } = {}): Cluster {
  const violations: string[] = [];
  const checker = new RaftChecker({
    report: (invariant) => void violations.push(invariant),
    count: () => {},
    isRegisteredByAll: () => areAllRegistered,
  });
  const rafts = new Map<string, Raft>();
  for (const id of NODES) {
    const raft = createRaft({ id, incarnation: id, ...DEFAULTS }, { ...INITIAL_STATE, log: new Log() }, 0, 1);
    checker.serverStarted(id, raft, new DurableLog());
    raft.commitIndex = logIndex(10);
    rafts.set(id, raft);
  }
  const apply: Cluster["apply"] = (id, index, command = index, result = index) =>
    checker.commandApplied(id, index, new Uint8Array([command]), new Uint8Array([result]));
  return { checker, violations, rafts, apply };
}

test("nodes may apply the same commands at different times", () => {
  const { violations, apply } = startServers();
  for (const id of NODES) for (const index of [2, 3, 3, 7, 10]) apply(id, index);
  assert.equal(violations, []);
});

test("a node must not apply an uncommitted entry", () => {
  const { violations, apply } = startServers();
  apply("n1", 11);
  assert.equal(violations, ["applied-in-order"]);
});

test("a node must not apply an entry after a later one", () => {
  const { violations, apply } = startServers();
  for (const index of [2, 3, 2]) apply("n1", index);
  assert.equal(violations, ["applied-in-order"]);
});

test("a node must not skip an entry that another one applies", () => {
  for (const [first, second] of [
    [
      [2, 3, 4],
      [2, 4],
    ],
    [
      [2, 4],
      [2, 3, 4],
    ],
  ] as const) {
    const { violations, apply } = startServers();
    for (const index of first) apply("n1", index);
    for (const index of second) apply("n2", index);
    assert.equal(violations, ["applied-in-order"]);
  }
});

test("a node must not apply a command twice that another one applies once", () => {
  const { violations, apply } = startServers();
  for (const index of [2, 3]) apply("n1", index);
  for (const index of [2, 2, 3]) apply("n2", index);
  assert.equal(violations, ["applied-in-order"]);
});

test("nodes must apply the same command with the same result", () => {
  const { violations, apply } = startServers();
  apply("n1", 2, 1, 1);
  apply("n2", 2, 1, 2);
  apply("n3", 2, 2, 1);
  assert.equal(violations, ["state-machine-safety", "state-machine-safety"]);
});

test("a server must not be admitted before all founding members have registered it", () => {
  for (const areAllRegistered of [true, false]) {
    const { violations, checker, rafts } = startServers({ areAllRegistered });
    Object.assign(rafts.get("n1") ?? {}, { isAdmitted: true, commitIndex: logIndex(0) });
    checker.check("n1");
    assert.equal(violations, areAllRegistered ? [] : ["admission-complete"]);
  }
});

test.run();
