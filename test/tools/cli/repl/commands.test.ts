/** The commands of the REPL: how they call the client, what they print, and what they return for `--json`. */

// @deno-in-full

import { stripVTControlCharacters } from "node:util";
import * as assert from "uvu/assert";
import { standardClock } from "../../../../src/base/async/clock.ts";
import { ConclaveError } from "../../../../src/base/errors.ts";
import type { Change, Client, LeaderInfo, NodeReport } from "../../../../src/client.ts";
import { KeyValueMachine } from "../../../../src/features/key-value/machine.ts";
import { ReplicatedState } from "../../../../src/machine/index.ts";
import { clusterSaltOf } from "../../../../src/storage/identity.ts";
import { encodeBackupHeader, SnapshotStore, verifyBackup } from "../../../../src/storage/index.ts";
import { Remedies } from "../../../../src/tools/cli/demo/remedies.ts";
import { errorText } from "../../../../src/tools/cli/output/text.ts";
import { type ReplContext, splitLine } from "../../../../src/tools/cli/repl/command.ts";
import { CLIENT_COMMANDS, runCommand } from "../../../../src/tools/cli/repl/commands.ts";
import { MemoryDisk } from "../../../../src/tools/testing/memory-disk.ts";
import { suite } from "../../../support/suite.ts";

const LEADER: LeaderInfo = { term: 3, id: "n1", url: "ws://127.0.0.1:7101" };

const REPORTS: readonly NodeReport[] = [
  {
    id: "n1",
    url: LEADER.url,
    version: "1.0.0",
    clusterVersion: 1,
    activationAt: null,
    role: "leader",
    roleSince: 0,
    failure: null,
    term: 3,
    leader: "n1",
    lastIndex: 10,
    durableIndex: 10,
    commitIndex: 9,
    appliedIndex: 8,
    snapshotIndex: 0,
    sessions: 1,
    state: "sound",
    isDiskFull: false,
    stateBytes: 2 ** 28,
    quotaBytes: 2 ** 30,
    diskBytes: 2 ** 33,
    diskQuotaBytes: 2 ** 34,
    lagMs: 12,
    failureTolerance: 0,
    health: {},
    links: { n2: false, n3: true },
  },
  { id: "n2", url: "ws://127.0.0.1:7102", error: new ConclaveError("UNREACHABLE", "no connection") },
];

/** A client that records its calls. Every call has the same result. */
class Stub {
  readonly calls: unknown[][] = [];
  readonly listeners = new Set<(leader: LeaderInfo | null) => void>();
  leader: LeaderInfo | null = LEADER;
  readonly #result: unknown;

  constructor(result: unknown) {
    this.#result = result;
  }

  readonly #record =
    (method: string) =>
    (...args: readonly unknown[]) => {
      const shown = args.map((arg) => (isOptions(arg) ? withoutSignal(arg) : arg));
      this.calls.push([method, ...shown]);
      return this.#result instanceof Error ? Promise.reject(this.#result) : Promise.resolve(this.#result);
    };

  readonly put = this.#record("put");
  readonly get = this.#record("get");
  readonly delete = this.#record("delete");
  readonly deletePrefix = this.#record("deletePrefix");
  readonly cas = this.#record("cas");
  readonly increment = this.#record("increment");
  readonly append = this.#record("append");
  readonly transaction = this.#record("transaction");
  readonly list = this.#record("list");
  readonly machine = () => ({ overview: async () => ({ queues: [] }) });
  readonly cluster = {
    status: this.#record("status"),
    compareStates: this.#record("compareStates"),
    /** Returns one member more than the configuration has. */
    members: async (): Promise<readonly { readonly id: string }[]> => ["n1", "n2", "n5"].map((id) => ({ id })),
  };

  on(_event: "leader", listener: (leader: LeaderInfo | null) => void): () => void {
    this.listeners.add(listener);
    if (this.leader !== null) listener(this.leader);
    return () => this.listeners.delete(listener);
  }

  lead(leader: LeaderInfo | null): void {
    this.leader = leader;
    for (const listener of [...this.listeners]) listener(leader);
  }
}

const isOptions = (arg: unknown): arg is object => typeof arg === "object" && arg !== null && "signal" in arg;
const withoutSignal = (options: object): object =>
  Object.fromEntries(Object.entries(options).filter(([key]) => key !== "signal"));

interface Run {
  readonly stub: Stub;
  readonly printed: string[];
  readonly emitted: unknown[];
  readonly abort: AbortController;
  readonly result: Promise<unknown>;
}

function start(line: string, response?: unknown, stub = new Stub(response), more: Partial<ReplContext> = {}): Run {
  const printed: string[] = [];
  const emitted: unknown[] = [];
  const abort = new AbortController();
  const result = runCommand(CLIENT_COMMANDS, splitLine(line), {
    client: stub as unknown as Client,
    clock: standardClock,
    disk: new MemoryDisk(),
    nodes: ["n1", "n2"],
    print: (text) => printed.push(...stripVTControlCharacters(text).split("\n")),
    emit: (value) => void emitted.push(value),
    signal: abort.signal,
    ...more,
  });
  return { stub, printed, emitted, abort, result };
}

const OPTIONS = {};
const bytes = Uint8Array.of(0xff, 0x00);

const test = suite("repl: commands");

/** The line, the result of the client, the call of the client, the printed text, and the returned result. */
const LINES: readonly (readonly [string, unknown, readonly unknown[], string, unknown])[] = [
  ["put k v", { revision: 4 }, ["put", "k", "v", OPTIONS], "ok, revision 4", { revision: 4 }],
  ["get k", null, ["get", "k", OPTIONS], "(no such key)", null],
  ["compare", undefined, ["compareStates", OPTIONS], 'started; "status" and the logs show the result', {}],
  ["get k", { key: "k", value: "v", revision: 4 }, ["get", "k", OPTIONS], "v", { key: "k", value: "v", revision: 4 }],
  [
    "get k --stale",
    { key: "k", value: bytes, revision: 4 },
    ["get", "k", { consistency: "stale" }],
    "<2 bytes>",
    { key: "k", value: { base64: "/wA=" }, revision: 4 },
  ],
  ["get --node n2 k", null, ["get", "k", { node: "n2" }], "(no such key)", null],
  ["get k --node n5", null, ["get", "k", { node: "n5" }], "(no such key)", null],
  ["get k --node n2 --stale", null, ["get", "k", { consistency: "stale", node: "n2" }], "(no such key)", null],
  ["get k --lease", null, ["get", "k", { consistency: "lease" }], "(no such key)", null],
  ["get --lease k --node n1", null, ["get", "k", { consistency: "lease", node: "n1" }], "(no such key)", null],
  ["del k", { existed: true, revision: 5 }, ["delete", "k", OPTIONS], "ok, revision 5", { existed: true, revision: 5 }],
  [
    "del k",
    { existed: false, revision: 5 },
    ["delete", "k", OPTIONS],
    "(no such key)",
    { existed: false, revision: 5 },
  ],
  [
    "del users/ --prefix",
    { deleted: 2, revision: 7 },
    ["deletePrefix", "users/", OPTIONS],
    "ok, 2 keys, revision 7",
    { deleted: 2, revision: 7 },
  ],
  [
    "cas k old new",
    { swapped: true, revision: 6 },
    ["cas", "k", { value: "old" }, "new", OPTIONS],
    "ok, revision 6",
    { swapped: true, revision: 6 },
  ],
  [
    "cas k --revision 0 new",
    { swapped: true, revision: 6 },
    ["cas", "k", { revision: 0 }, "new", OPTIONS],
    "ok, revision 6",
    { swapped: true, revision: 6 },
  ],
  [
    "put k v --ttl-ms 500",
    { revision: 4 },
    ["put", "k", "v", { ...OPTIONS, ttlMs: 500 }],
    "ok, revision 4",
    { revision: 4 },
  ],
  ["put -- --k --", { revision: 4 }, ["put", "--k", "--", OPTIONS], "ok, revision 4", { revision: 4 }],
  ["get --stale -- --node", null, ["get", "--node", { consistency: "stale" }], "(no such key)", null],
  ["incr k", { value: 1, revision: 7 }, ["increment", "k", 1, OPTIONS], "1", { value: 1, revision: 7 }],
  ["incr k -5", { value: -4, revision: 8 }, ["increment", "k", -5, OPTIONS], "-4", { value: -4, revision: 8 }],
  [
    'append k " more"',
    { bytes: 9, revision: 9 },
    ["append", "k", " more", OPTIONS],
    "ok, 9 bytes, revision 9",
    { bytes: 9, revision: 9 },
  ],
  [
    "txn then put a 1",
    { succeeded: true, results: [{ revision: 7 }], revision: 7 },
    ["transaction", { if: [], then: [{ put: "a", value: 1 }], else: [] }, OPTIONS],
    "then revision 7\nput a revision 7",
    { succeeded: true, results: [{ revision: 7 }], revision: 7 },
  ],
  [
    "txn if a=1 b@0 then get a ; get none ; put a 2 ; del b ; del none ; incr n ; append t ! else get a",
    {
      succeeded: true,
      results: [
        { key: "a", value: bytes, revision: 3 },
        null,
        { revision: 7 },
        { existed: true, revision: 8 },
        { existed: false, revision: 8 },
        { value: 1, revision: 9 },
        { bytes: 5, revision: 10 },
      ],
      revision: 10,
    },
    [
      "transaction",
      {
        if: [
          { key: "a", value: 1 },
          { key: "b", revision: 0 },
        ],
        then: [
          { get: "a" },
          { get: "none" },
          { put: "a", value: 2 },
          { delete: "b" },
          { delete: "none" },
          { increment: "n", by: 1 },
          { append: "t", value: "!" },
        ],
        else: [{ get: "a" }],
      },
      OPTIONS,
    ],
    [
      "then revision 10",
      "get a <2 bytes> revision 3",
      "get none (no such key)",
      "put a revision 7",
      "del b revision 8",
      "del none (no such key)",
      "incr n 1 revision 9",
      "append t 5 bytes revision 10",
    ].join("\n"),
    {
      succeeded: true,
      results: [
        { key: "a", value: { base64: "/wA=" }, revision: 3 },
        null,
        { revision: 7 },
        { existed: true, revision: 8 },
        { existed: false, revision: 8 },
        { value: 1, revision: 9 },
        { bytes: 5, revision: 10 },
      ],
      revision: 10,
    },
  ],
  [
    "txn if a!=1 b<2 c>3 d@4 e@=5 f@!=6 g@<7 h@>8 m@b.c=9 k=a=b@1 l= then get a else incr n -5 ; put else then ; put ; else",
    { succeeded: false, results: [{ value: -5, revision: 4 }, { revision: 5 }, { revision: 6 }], revision: 6 },
    [
      "transaction",
      {
        if: [
          { key: "a", value: { not: 1 } },
          { key: "b", value: { lessThan: 2 } },
          { key: "c", value: { greaterThan: 3 } },
          { key: "d", revision: 4 },
          { key: "e", revision: 5 },
          { key: "f", revision: { not: 6 } },
          { key: "g", revision: { lessThan: 7 } },
          { key: "h", revision: { greaterThan: 8 } },
          { key: "m@b.c", value: 9 },
          { key: "k", value: "a=b@1" },
          { key: "l", value: "" },
        ],
        then: [{ get: "a" }],
        else: [
          { increment: "n", by: -5 },
          { put: "else", value: "then" },
          { put: ";", value: "else" },
        ],
      },
      OPTIONS,
    ],
    "else revision 6\nincr n -5 revision 4\nput else revision 5\nput ; revision 6",
    { succeeded: false, results: [{ value: -5, revision: 4 }, { revision: 5 }, { revision: 6 }], revision: 6 },
  ],
  [
    "list",
    { entries: [], more: false, revision: 4 },
    ["list", "", { ...OPTIONS, limit: 100 }],
    "(no keys)",
    { entries: [], more: false, revision: 4 },
  ],
];

for (const [word, value, printed] of [
  ["9", 9, "9"],
  [`'"9"'`, "9", '"9"'],
  ["1.10", "1.10", '"1.10"'],
  ["true", true, "true"],
  [`'{"name":"ann"}'`, { name: "ann" }, "{ name: 'ann' }"],
  [`'"[text]"'`, "[text]", "[text]"],
  ['"10115"', "10115", '"10115"'],
  ['"true"', "true", '"true"'],
  ['["10115"]', ["10115"], "[ '10115' ]"],
  ['{"name":"a b"}', { name: "a b" }, "{ name: 'a b' }"],
  ['"{\\"a\\":1}"', { a: 1 }, "{ a: 1 }"],
  [
    `'[1.10,1e21,0.0,"12345678901234567890"]'`,
    [1.1, 1e21, 0, "12345678901234567890"],
    "[ 1.1, 1e+21, 0, '12345678901234567890' ]",
  ],
  ["1234567890123456789", "1234567890123456789", '"1234567890123456789"'],
  ["#fff", "#fff", "#fff"],
  [`'it'\\''s'`, "it's", "it's"],
] as const) {
  test(`put k ${word} stores a ${typeof value}, which get prints as ${printed}`, async () => {
    const [put, get] = [start(`put k ${word}`, { revision: 4 }), start("get k", { key: "k", value, revision: 4 })];
    await Promise.all([put.result, get.result]);
    assert.equal([put.stub.calls, get.printed], [[["put", "k", value, OPTIONS]], [printed]]);
  });
}

for (const [word, cause] of [
  [`'{"id":1234567890123456789}'`, "1234567890123456789 would be stored as 1234567890123456800"],
  ["[0.12345678901234567890123]", "would be stored as"],
  ["[1e999]", "stored as Infinity"],
  ["[1e-999]", "stored as 0"],
  ["['10115']", "not valid JSON"],
  ["O'Brien's", "lose the quotes"],
  ['"say ""hi"""', "lose the quotes"],
  [String.raw`\\host\share`, "lose a backslash"],
] as const) {
  test(`no command stores ${word} as another value`, async () => {
    for (const command of ["put k", "cas k 1", "txn then put k", "publish t"]) {
      const run = start(`${command} ${word}`);
      assert.match(String(await run.result.catch(String)), cause);
      assert.equal(run.stub.calls, []);
    }
  });
}

test("a transaction reads a number in double quotes as text, as put does", async () => {
  const run = start('txn if a="1" then put a "2"', { succeeded: true, results: [{ revision: 1 }], revision: 1 });
  await run.result;
  assert.match(JSON.stringify(run.stub.calls), /"key":"a","value":"1".*"put":"a","value":"2"/);
});

for (const [line, response, called, printed, returned] of LINES) {
  test(`${line}: ${printed}`, async () => {
    const run = start(line, response);
    assert.equal(await run.result, returned);
    assert.equal(run.stub.calls, [called]);
    assert.is(run.printed.join("\n"), printed);
  });
}

for (const [entry, printed] of [
  [{ key: "k", value: "v", revision: 6 }, "not written: the key has another value, revision 6"],
  [null, "not written: the key does not exist"],
  [new Error("no response"), "not written: the key has another value, or does not exist"],
] as const) {
  test(`cas explains why it did not write: ${printed}`, async () => {
    const stub = new Stub({ swapped: false, revision: 6 });
    const run = start("cas k old new", null, Object.assign(stub, { get: new Stub(entry).get }));
    assert.equal(await run.result, { swapped: false, revision: 6 });
    assert.equal(run.printed, [printed]);
  });
}

test("list shows a table, and whether there are more keys", async () => {
  const entries = [{ key: "a", value: 1, revision: 10 }];
  const run = start("list a 1 --stale", { entries, more: true, revision: 10 });
  assert.equal(await run.result, { entries, more: true, revision: 10 });
  assert.equal(run.stub.calls, [["list", "a", { consistency: "stale", limit: 1 }]]);
  assert.equal(run.printed, ["key  revision  value", "a    10        1", "(there are more)"]);
});

test("list has the same options as get", async () => {
  const run = start("list a --lease --node n2", { entries: [], more: false, revision: 10 });
  await run.result;
  assert.equal(run.stub.calls, [["list", "a", { consistency: "lease", node: "n2", limit: 100 }]]);
});

test("status shows every node, also an unreachable one with the reason", async () => {
  const reason = "no connection";
  const run = start("status", REPORTS);
  assert.equal(await run.result, [REPORTS[0], { id: "n2", url: "ws://127.0.0.1:7102", error: "UNREACHABLE", reason }]);
  const [head = "", first = "", second = "", ...notes] = run.printed;
  assert.equal(notes, [
    `n2 at ws://127.0.0.1:7102: ${reason}`,
    "Failure tolerance: 0. The cluster stops if one more voter fails.",
  ]);
  assert.match(
    head,
    /^node +role +term +last index +committed +applied +connections +loop delay +memory quota +disk quota +version$/,
  );
  assert.match(first, /^n1 +leader +3 +10 +9 +8 +n2 down, n3 +12 ms +25 % of 1024\.0 MiB +50 % of 16\.0 GiB +1\.0\.0$/);
  assert.match(second, /^n2 +unreachable/);
});

test("status says that full disks stop writes", async () => {
  const run = start("status", [{ ...REPORTS[0], isDiskFull: true }]);
  await run.result;
  assert.match(run.printed[2] ?? "", /^Failure tolerance: 0\. Writes fail while the disks/);
});

test("status says until when an upgrade can be rolled back", async () => {
  const run = start("status", [{ ...REPORTS[0], activationAt: 600_000 }]);
  await run.result;
  assert.match(run.printed[3] ?? "", /^A new cluster version is due at 1970-01-01T00:10:00/);
});

test("in 80 columns, status shows the release of each node while they differ", async () => {
  const reports = ["0.1.0", "0.2.0"].map((version, i) => ({ ...REPORTS[0], id: `n${i + 1}`, version }));
  const run = start("status", reports, undefined, { width: 80 });
  await run.result;
  assert.match(run.printed.join("\n"), /n1 .* 0\.1\.0\nn2 .* 0\.2\.0/);
});

test("status names the cause of a disk quota of 0", async () => {
  const run = start("status", [{ ...REPORTS[0], diskQuotaBytes: 0 }]);
  await run.result;
  assert.match(run.printed[1] ?? "", / MiB +0, as snapshots fail /);
});

test("status reports no failure tolerance if a follower can't reach another one", async () => {
  const leader = { ...REPORTS[0], failureTolerance: 1 };
  const run = start("status", [leader, { ...leader, id: "n3", role: "follower", leader: "n1", failureTolerance: 0 }]);
  await run.result;
  assert.match(run.printed[3] ?? "", /^Failure tolerance: 0/);
});

test("status fails with the reason of the client if no node responds", async () => {
  const stub = new Stub([REPORTS[1]]);
  stub.cluster.members = () => Promise.reject(new ConclaveError("SECRET_REQUIRED", "Set CONCLAVE_SECRET."));
  assert.match(String(await start("status", null, stub).result.catch(String)), "Set CONCLAVE_SECRET.");
});

test("status shows a diverged or disputed state", async () => {
  const [report = REPORTS[1]] = REPORTS;
  const diverged = { role: "stopped", state: "diverged", failure: { code: "DIVERGED", message: "" } } as const;
  for (const [status, shown] of [
    [diverged, "stopped, DIVERGED"],
    [{ state: "disputed" }, "leader, disputed"],
  ] as const) {
    const run = start("status", [{ ...report, ...status }]);
    await run.result;
    assert.match(run.printed[1] ?? "", new RegExp(`^n1 +${shown} +3 `));
  }
});

test("in the demo, status shows a paused node as paused, and names the command that continues it", async () => {
  const demo = new Remedies("", () => ({ n2: { isRunning: true, isPaused: true, isIsolated: false } }));
  const run = start("status", REPORTS, undefined, { demo });
  await run.result;
  assert.equal(run.printed.slice(2, 4), ["n2    paused", 'n2 is paused: type "resume n2".']);
});

test("in 80 columns, status shows the log position, and explains a dead node in one line", async () => {
  const reason = "nothing listens there (ECONNREFUSED)";
  const relay = ", and through ws://127.0.0.1:7100: the relay has no link to a member with this URL";
  const error = new ConclaveError("UNREACHABLE", `No link to ws://127.0.0.1:7102: ${reason}${relay}`);
  const printed = async (line: string, width: number): Promise<string[]> => {
    const run = start(line, [REPORTS[0], { ...REPORTS[1], error }], undefined, { width });
    await run.result;
    return run.printed;
  };
  assert.equal(await printed("status", 80), [
    "node  role         term  last index  committed  applied  connections  loop delay",
    "n1    leader       3     10          9          8        n2 down, n3  12 ms",
    "n2    unreachable",
    `n2 at ws://127.0.0.1:7102: ${reason}`,
    "Failure tolerance: 0. The cluster stops if one more voter fails.",
    "Left out or cut: memory quota, disk quota, version. Add --full.",
  ]);
  for (const text of [await printed("status --full", 80), await printed("status", Number.POSITIVE_INFINITY)]) {
    for (const part of ["50 % of 16.0 GiB", "1.0.0", relay]) assert.match(text.join("\n"), part);
  }
});

test("a narrow status keeps the connections if two running nodes can't reach each other", async () => {
  const run = start("status", [REPORTS[0], { ...REPORTS[0], id: "n2" }], undefined, { width: 50 });
  await run.result;
  assert.match(run.printed[1] ?? "", /^n1 +leader .* n2 down, n3$/);
});

test("in 80 columns, status keeps the column of a quota that is nearly used", async () => {
  const run = start("status", [{ ...REPORTS[0], diskBytes: 2 ** 34 }], undefined, { width: 80 });
  await run.result;
  assert.match(run.printed[1] ?? "", /100 % of 16\.0 GiB$/);
});

test("members shows learners that were never started", async () => {
  const learner = { id: "n4", url: "ws://n4:7101", role: "learner", priority: 0, promotion: { replaces: null } };
  const members = ["known", null].map((incarnation) => ({ ...learner, incarnation }));
  const { printed, result } = start(
    "members",
    null,
    Object.assign(new Stub(null), { cluster: { members: async () => members } }),
  );
  await result;
  const [, started = "", notStarted = ""] = printed.join("\n").split("\n");
  assert.match(started, "n4      learner, votes when caught up ");
  assert.match(notStarted, "n4      learner, not started yet, votes when caught up ");
});

test("leader shows the leader", async () => {
  const run = start("leader");
  assert.equal(await run.result, LEADER);
  assert.equal(run.printed, ["leader: n1, term 3, ws://127.0.0.1:7101"]);
});

test("leader waits for a leader if none is known", async () => {
  const stub = new Stub(null);
  stub.leader = null;
  const members = async (): Promise<[]> => {
    stub.lead(LEADER);
    return [];
  };
  const run = start("leader", null, Object.assign(stub, { cluster: { members } }));
  assert.equal(await run.result, LEADER);
});

test("leader --watch shows the leader and every new one, until Ctrl-C", async () => {
  const run = start("leader --watch");
  run.stub.lead(null);
  run.stub.lead({ ...LEADER, term: 4, id: "n2" });
  run.abort.abort();
  assert.is(await run.result, undefined);
  assert.is(run.stub.listeners.size, 0);
  assert.equal(run.printed, [
    "leader: n1, term 3, ws://127.0.0.1:7101",
    "no leader",
    "leader: n2, term 4, ws://127.0.0.1:7101",
  ]);
});

/** The changes that a watch delivers before it ends with an error. */
const CHANGES: readonly Change[] = [
  { type: "put", key: "a", value: 1, revision: 7 },
  { type: "put", key: "b\n", value: bytes, revision: 8 },
  { type: "delete", key: "a", revision: 9 },
];

const watched = (end: ConclaveError): Stub => {
  const stub = new Stub(null);
  const watch = async function* (...args: readonly unknown[]): AsyncGenerator<Change> {
    stub.calls.push(["watch", args[0], isOptions(args[1]) ? withoutSignal(args[1]) : args[1]]);
    yield* CHANGES;
    throw end;
  };
  return Object.assign(stub, { watchPrefix: watch });
};

for (const [line, prefix, options] of [
  ["watch a/", "a/", {}],
  ['watch ""', "", {}],
  ["watch --from 7 a/", "a/", { fromRevision: 7 }],
  ["watch", "", {}],
] as const) {
  test(`${line} shows changes of keys, until Ctrl-C`, async () => {
    const run = start(line, null, watched(new ConclaveError("ABORTED", "The call was aborted.")));
    assert.is(await run.result, undefined);
    assert.equal(run.stub.calls, [["watch", prefix, options]]);
    assert.equal(run.printed, ["put a 1 revision 7", "put b\\n <2 bytes> revision 8", "del a revision 9"]);
    assert.equal(run.emitted, [CHANGES[0], { ...CHANGES[1], value: { base64: "/wA=" } }, CHANGES[2]]);
  });
}

test("a watch fails if the changes that it needs are no longer available", async () => {
  const end = new ConclaveError("COMPACTED", "Changes from revision 1 are no longer available.");
  const error = await start("watch a", null, watched(end)).result.catch((thrown: unknown) => thrown);
  assert.is(error, end);
});

test("bench writes N values and shows the speed", async () => {
  const run = start("bench 250", { revision: 1 });
  const result = await run.result;
  assert.is(run.stub.calls.length, 250);
  assert.is((result as { puts: number }).puts, 250);
  assert.match(run.printed[0] ?? "", /^250 puts, \d+ per second, p50 [\d.]+ ms, p99 [\d.]+ ms$/);
});

test("subscribe says where messages might have been lost", async () => {
  const subscribe = async (_topic: string, _onMessage: unknown, { onGap }: { onGap(): void }) => onGap();
  const run = start("subscribe news", null, Object.assign(new Stub(null), { subscribe }));
  run.abort.abort();
  await run.result;
  assert.equal(
    [run.printed[0], run.emitted[0]],
    ["(messages might have been lost here)", { type: "gap", topic: "news" }],
  );
});

test("bench stops at Ctrl-C", async () => {
  const run = start("bench 100000", { revision: 1 });
  run.abort.abort();
  const { puts } = (await run.result) as { puts: number };
  assert.ok(puts < 100_000);
});

for (const [line, method] of [
  ["set k v", "put"],
  ["delete k", "delete"],
  ["ls", "list"],
] as const) {
  test(`${line}: users of other tools can use the names that they know`, async () => {
    const run = start(line, { revision: 1, existed: true, entries: [], more: false });
    await run.result;
    assert.is(run.stub.calls[0]?.[0], method);
  });
}

const GET_USAGE = "Usage: get KEY [--stale] [--lease] [--node ID]";
const LIST_USAGE = "Usage: list [PREFIX] [LIMIT] [--stale] [--lease] [--node ID] [--full]";
const TXN_USAGE = "Usage: txn [if COMPARISON...] then OPERATION [; ...] [else OPERATION [; ...]]";
const OPERATIONS = "An operation is get KEY, put KEY VALUE, del KEY, incr KEY [BY] or append KEY TEXT.";
const NO_OPTION = "Put -- before an argument that begins with --.";

for (const [line, message] of [
  ["fly", 'Unknown command "fly". Type "help" for a list.'],
  ["statsu", 'Unknown command "statsu". Did you mean "status"?'],
  ["gte k", 'Unknown command "gte". Did you mean "get"?'],
  ["SET k v", 'Unknown command "SET". Did you mean "set"?'],
  ["unlock x", "Only its holder releases a lock. Press Ctrl-C in that terminal."],
  ["hlep", 'Unknown command "hlep". Did you mean "help"?'],
  ["delte k", 'Unknown command "delte". Did you mean "delete"?'],
  ["work mails", 'Only the demo has "work". Type it in the terminal that has started the demo.'],
  ["help quues", 'Unknown command or topic "quues". Did you mean "queues"?'],
  ["txn then ptu a 1", 'Unknown operation "ptu". Did you mean "put"?'],
  ["mem", 'Unknown command "mem". Did you mean "members"?'],
  ["put k", "Usage: put KEY VALUE [--ttl-ms N]"],
  [
    "put k v # note",
    "Usage: put KEY VALUE [--ttl-ms N]. A comment needs a line of its own, and a text with spaces needs quotes.",
  ],
  ["put k “a b”", "Usage: put KEY VALUE [--ttl-ms N]. Replace the curly quotes by straight ones."],
  ["put k\u00a0v", "Usage: put KEY VALUE [--ttl-ms N]. Replace the no-break or invisible spaces by plain ones."],
  ["put\u00a0k v", 'Unknown command "put\u00a0k". Replace the no-break or invisible spaces by plain ones.'],
  ["\u001bput k v", 'Unknown command "\u001bput". Remove its control characters, such as colour codes.'],
  ["put k v w", "Usage: put KEY VALUE [--ttl-ms N]. Put a text with spaces in quotes."],
  ["get", GET_USAGE],
  ["get k --stale --lease", "Use either --stale or --lease, not both."],
  ["list a --lease --stale", "Use either --stale or --lease, not both."],
  ["get k --node", "--node needs a value: --node ID"],
  ["get k --node n9", 'There is no node "n9". The members are n1, n2, n5.'],
  ["list --node n9", 'There is no node "n9". The members are n1, n2, n5.'],
  ["get k --bogus", `"get" has no option --bogus. See "help get". ${NO_OPTION}`],
  ["get k --stal", '"get" has no option --stal. Did you mean --stale?'],
  ["put k --stale", `"put" has no option --stale. See "help put". ${NO_OPTION}`],
  ["leader --toString", `"leader" has no option --toString. See "help leader". ${NO_OPTION}`],
  ["get -- k --stale", GET_USAGE],
  ["del", "Usage: del KEY [--prefix]"],
  ["cas k --revision", "--revision needs a value: --revision N"],
  ["cas k v", "Give either EXPECTED or --revision N, and then VALUE."],
  ["cas k --revision 1", "Usage: cas KEY EXPECTED VALUE [--revision N]"],
  ["cas k --revision x v", '--revision has to be an integer, not "x".'],
  ["incr k 1.5", 'BY has to be an integer, not "1.5".'],
  ["incr k 9007199254740993", 'BY has to be an integer, not "9007199254740993".'],
  ["append k", "Usage: append KEY TEXT"],
  ["list a b", 'LIMIT has to be an integer, not "b".'],
  ["list a 1 2", LIST_USAGE],
  ["txn", TXN_USAGE],
  ["txn put a 1", TXN_USAGE],
  ["txn if a=1", TXN_USAGE],
  ["txn then get a else get b else get c", TXN_USAGE],
  [
    "txn if a then get a",
    '"a" is not a comparison. Use KEY=VALUE, !=, < or > for values, and KEY@N, @!=N, @<N or @>N for revisions.',
  ],
  [
    "txn if a@b then get a",
    '"a@b" is not a comparison. Use KEY=VALUE, !=, < or > for values, and KEY@N, @!=N, @<N or @>N for revisions.',
  ],
  ["txn if a@9007199254740993 then get a", 'A revision has to be an integer, not "9007199254740993".'],
  ["txn then", OPERATIONS],
  ["txn then get a ;", OPERATIONS],
  ["txn then get a else", OPERATIONS],
  ["txn then put a", OPERATIONS],
  ["txn then swap a b", `Unknown operation "swap". ${OPERATIONS}`],
  ["txn then put a 1; del b", 'Put a ";" between two operations, with spaces around it, before "del".'],
  ["txn then incr a x", 'BY has to be an integer, not "x".'],
  ["leader now", "Usage: leader [--watch]"],
  ["status now", "Usage: status [--full]"],
  ["watch key other", "Usage: watch [PREFIX] [--from REVISION]"],
  ["watch key --from x", 'REVISION has to be an integer, not "x".'],
  ["bench", "Usage: bench N"],
  ["bench 0", "N has to be from 1 to 10000000."],
] as const) {
  test(`${line}: ${message}`, async () => {
    const run = start(line);
    const error = await run.result.catch((thrown: unknown) => thrown);
    assert.ok(error instanceof ConclaveError && error.code === "INVALID_ARGUMENT");
    assert.is(error.message, message);
    assert.equal(run.stub.calls, [], "the client was not called");
  });
}

const FILE = "data/a.backup";

/** A client with a backup, which records the options of its calls. */
async function clientWithBackup(): Promise<{
  client: Client;
  disk: MemoryDisk;
  given: unknown[];
}> {
  const replicated = new ReplicatedState(new KeyValueMachine(), () => {});
  replicated.apply(1, null);
  const { index, pieces } = replicated.snapshot();
  const other = new MemoryDisk(["node"]);
  const store = await SnapshotStore.open(other, "node", { salt: clusterSaltOf({ cluster: "demo" }) });
  await store.write({ index, term: 1, configuration: new Uint8Array(0) }, pieces);
  const file = Buffer.concat([
    encodeBackupHeader({ cluster: "demo", clusterId: "c1", savedAt: 0 }),
    other.bytesOf("node/snapshot-0000000000000001.snap"),
  ]);
  const given: unknown[] = [];
  const cluster = {
    members: async () => [{ id: "n1" }],
    backup: async function* ({ signal: _, ...options }: object & { signal?: AbortSignal }) {
      given.push(options);
      yield { offset: 0, bytes: new Uint8Array(file.subarray(0, 20)) };
      yield { offset: 20, bytes: new Uint8Array(file.subarray(20)) };
    },
  };
  return { client: { cluster } as unknown as Client, disk: new MemoryDisk(["data"]), given };
}

test("backup writes a file", async () => {
  const { client, disk, given } = await clientWithBackup();
  const printed: string[] = [];
  const run = (line: string): Promise<unknown> =>
    runCommand(CLIENT_COMMANDS, splitLine(line), {
      client,
      clock: standardClock,
      disk,
      nodes: ["n1", "n2"],
      print: (text) => printed.push(stripVTControlCharacters(text)),
      signal: new AbortController().signal,
    });
  const saved = await run("backup data/a.backup");
  const { bytes } = await verifyBackup(disk, FILE);
  assert.equal(saved, { file: FILE, cluster: "demo", index: 1, bytes, missingPayloads: 0 });
  assert.equal(disk.paths(), [FILE]);
  await run("backup data/a.backup --node n2");
  assert.equal(given, [{}, { node: "n2" }]);
  assert.is(printed[0], `saved ${(bytes / 1024).toFixed(1)} KiB of cluster "demo", up to index 1`);
  assert.match(String(await run("restore a").catch(String)), "conclave node --restore FILE");
  for (const wrong of ["backup", "backup a b", "backup a --node n9"]) {
    const error = await run(wrong).catch((thrown: unknown) => thrown);
    assert.ok(error instanceof ConclaveError && error.code === "INVALID_ARGUMENT", wrong);
  }
});

test("an error of the client is one line with its code", async () => {
  const error = await start("put k v", new ConclaveError("NO_LEADER", "No leader\nwas found.")).result.catch(
    (thrown: unknown) => thrown,
  );
  assert.is(stripVTControlCharacters(errorText(error)), "NO_LEADER No leader\\nwas found.");
  const systemError = Object.assign(new Error("ENOSPC: no space left"), { code: "ENOSPC" });
  assert.is(stripVTControlCharacters(errorText(systemError)), "ENOSPC no space left");
  assert.is(stripVTControlCharacters(errorText(new Error("a bug"))), "INTERNAL a bug");
});

test("a value cannot control the terminal", async () => {
  const evil = "v\u001b[2J\u0007";
  const run = { printed: [] as string[], stub: new Stub({ key: "k", value: evil, revision: 1 }) };
  await runCommand(
    CLIENT_COMMANDS,
    { words: ["get", "k"] },
    {
      client: run.stub as unknown as Client,
      clock: standardClock,
      disk: new MemoryDisk(),
      nodes: ["n1", "n2"],
      print: (text) => run.printed.push(text),
      signal: new AbortController().signal,
    },
  );
  assert.not(run.printed.join("").includes("\u001b[2J"), "an escape sequence reached the terminal");
});

test.run();
