/** The error code that a caller gets for each error code that a node can answer with. */

import * as assert from "uvu/assert";
import { type Client, connect, ERROR_CODES, type ErrorCode } from "../../src/client.ts";
import { realEnvironment } from "../../src/index.ts";
import { isErrorCode } from "../../src/platform/errors.ts";
import type { Answer } from "../../src/transport/mailbox/index.ts";
import type { NodeAnswer } from "../../src/transport/protocol/node.ts";
import { codeOf } from "../platform/runtime/code-of.ts";
import { virtualSuite } from "../support/suite.ts";
import { choosePorts } from "../support/virtual-time.ts";
import { FakeNode, FakeState, scriptedError } from "./fakes.ts";

/** The client has retried until the deadline: `NO_LEADER` or `TIMEOUT`. */
const LATE = "late";

interface Outcomes {
  readonly command: ErrorCode | typeof LATE;
  /** A client that has no session yet opens one first. */
  readonly firstCommand: ErrorCode | typeof LATE;
  readonly read: ErrorCode | typeof LATE;
  readonly change: ErrorCode | typeof LATE;
}

const everywhere = (code: ErrorCode | typeof LATE): Outcomes => ({
  command: code,
  firstCommand: code,
  read: code,
  change: code,
});
/** The request may have taken effect: only requests that change nothing are sent again. */
const LOST: Outcomes = { command: "UNKNOWN_OUTCOME", firstCommand: LATE, read: LATE, change: "UNKNOWN_OUTCOME" };
/** Nodes do not answer commands or reads with this code. If one did, the command might have taken effect. */
const forChanges = (code: ErrorCode): Outcomes => ({ ...LOST, change: code });

/** Each new code needs an entry. */
const OUTCOMES: Readonly<Record<ErrorCode, Outcomes>> = {
  BUSY: everywhere("BUSY"),
  DISK_FULL: everywhere("DISK_FULL"),
  NOT_LEADER: everywhere(LATE),
  UNKNOWN_ACTOR: everywhere(LATE),
  DIVERGED: { command: LATE, firstCommand: LATE, read: "DIVERGED", change: "DIVERGED" },
  SESSION_EXPIRED: { ...forChanges("SESSION_EXPIRED"), command: LATE },
  TIMEOUT: LOST,
  UNREACHABLE: LOST,
  UNKNOWN_OUTCOME: LOST,
  ACTOR_FAILED: LOST,
  TOO_LARGE: { command: "TOO_LARGE", firstCommand: LATE, read: "TOO_LARGE", change: "TOO_LARGE" },
  ANSWER_TOO_LARGE: { ...forChanges("ANSWER_TOO_LARGE"), read: "ANSWER_TOO_LARGE" },
  MACHINE_FAILED: { ...forChanges("MACHINE_FAILED"), read: "MACHINE_FAILED" },
  BAD_MESSAGE: { ...everywhere("BAD_MESSAGE"), command: "UNKNOWN_OUTCOME" },
  CALL_CYCLE: forChanges("CALL_CYCLE"),
  CHANGE_IN_PROGRESS: forChanges("CHANGE_IN_PROGRESS"),
  TRANSFER_FAILED: forChanges("TRANSFER_FAILED"),
  INVALID_ARGUMENT: forChanges("INVALID_ARGUMENT"),
  FORBIDDEN: everywhere("FORBIDDEN"),
  NAME_TAKEN: forChanges("NAME_TAKEN"),
  NOT_SUPPORTED: forChanges("NOT_SUPPORTED"),
  NO_LEADER: forChanges("NO_LEADER"),
  ABORTED: forChanges("ABORTED"),
  COMPACTED: forChanges("COMPACTED"),
  NOT_EMPTY: forChanges("NOT_EMPTY"),
  NOT_A_NUMBER: forChanges("NOT_A_NUMBER"),
  WRONG_TYPE: forChanges("WRONG_TYPE"),
  MACHINE_INACTIVE: forChanges("MACHINE_INACTIVE"),
  LOST: forChanges("LOST"),
  RELEASED: forChanges("RELEASED"),
  JOB_FAILED: forChanges("JOB_FAILED"),
  CLOSED: forChanges("CLOSED"),
  STALE_CLAIM: forChanges("STALE_CLAIM"),
  CONFIG_INVALID: forChanges("CONFIG_INVALID"),
  ADDRESS_IN_USE: forChanges("ADDRESS_IN_USE"),
  LISTEN_FAILED: forChanges("LISTEN_FAILED"),
  DATA_LOCKED: forChanges("DATA_LOCKED"),
  WRONG_CLUSTER: forChanges("WRONG_CLUSTER"),
  DATA_ROLLED_BACK: forChanges("DATA_ROLLED_BACK"),
  DATA_COPIED: forChanges("DATA_COPIED"),
  ENTRIES_LOST: forChanges("ENTRIES_LOST"),
  DATA_FOREIGN: forChanges("DATA_FOREIGN"),
  MACHINE_MISSING: forChanges("MACHINE_MISSING"),
  REMOVED: forChanges("REMOVED"),
  DATA_CORRUPT: forChanges("DATA_CORRUPT"),
  DATA_TOO_NEW: forChanges("DATA_TOO_NEW"),
  DISK_FAILED: forChanges("DISK_FAILED"),
  KEY_REQUIRED: forChanges("KEY_REQUIRED"),
  WRONG_KEY: forChanges("WRONG_KEY"),
  KEY_EXPIRED: forChanges("KEY_EXPIRED"),
  KEY_INVALID: forChanges("KEY_INVALID"),
};

const test = virtualSuite("client: error codes");
/** Enough for a first answer on a busy host. */
const TIMEOUT_MS = 1_000;
/** How many codes are tried at a time. All of them need hundreds of connections, which take a busy host too long. */
const CODES_AT_ONCE = 16;
/** Makes retry delays so long that the deadline comes first. */
const environment = { ...realEnvironment, random: { ...realEnvironment.random, next: () => 1_000 } };

/** Returns the codes that callers get from a leader that answers every request with one code. */
async function outcomesOf(code: ErrorCode, port: number): Promise<Record<keyof Outcomes, string>> {
  const node = new FakeNode("n1", port, new FakeState());
  node.view = node.leading(1);
  await node.start();
  const clients: Client[] = [];
  const newClient = async (): Promise<Client> => {
    const client = await connect({ nodes: [node.url], cluster: "test", environment });
    clients.push(client);
    return client;
  };
  try {
    const [withSession, withoutSession, reader, admin] = [
      await newClient(),
      await newClient(),
      await newClient(),
      await newClient(),
    ];
    await withSession.put("k", "1");
    const answerAll = (_question: unknown, answer: Answer<NodeAnswer>): boolean => {
      answer.fail(scriptedError(code, { retryAfterMs: 100 }));
      return true;
    };
    node.openScript = [answerAll];
    node.commandScript = [answerAll];
    node.readScript = [answerAll];
    node.otherScript = [answerAll];
    const options = { timeoutMs: TIMEOUT_MS };
    const [command, firstCommand, read, change] = await Promise.all(
      [
        withSession.put("k", "2", options),
        withoutSession.put("k", "2", options),
        reader.get("k", options),
        admin.cluster.change([{ type: "remove", id: "n2" }], options),
      ].map(codeOf),
    );
    return { command: command ?? "", firstCommand: firstCommand ?? "", read: read ?? "", change: change ?? "" };
  } finally {
    await Promise.all(clients.map((client) => client.close()));
    await node.stop();
  }
}

test("the caller's error code is correct for every code that a node can answer with", async () => {
  const codes = Object.keys(ERROR_CODES).filter(isErrorCode);
  const ports = await choosePorts(codes.length);
  const found: Record<keyof Outcomes, string>[] = [];
  for (let i = 0; i < codes.length; i += CODES_AT_ONCE) {
    const some = codes.slice(i, i + CODES_AT_ONCE);
    found.push(...(await Promise.all(some.map((code, j) => outcomesOf(code, ports[i + j] ?? 0)))));
  }
  for (const [i, code] of codes.entries()) {
    for (const [call, expected] of Object.entries(OUTCOMES[code])) {
      const actual = found[i]?.[call as keyof Outcomes];
      const isLate = actual === "NO_LEADER" || actual === "TIMEOUT";
      assert.is(expected === LATE && isLate ? LATE : actual, expected, `${code}, answered to a ${call}`);
    }
  }
});

test.run();
