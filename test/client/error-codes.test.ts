/** The error code that a caller gets for each error code that a node can respond with. */

import * as assert from "uvu/assert";
import { isErrorCode } from "../../src/base/errors.ts";
import { type Client, connect, type ErrorCode } from "../../src/client.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import type { Responder } from "../../src/transport/actor-system/index.ts";
import type { NodeResponse } from "../../src/transport/protocol/node.ts";
import { codeOf } from "../os/code-of.ts";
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
/** The request may have taken effect: only idempotent requests are sent again. */
const LOST: Outcomes = { command: "UNKNOWN_OUTCOME", firstCommand: LATE, read: LATE, change: "UNKNOWN_OUTCOME" };
/** The node has failed, perhaps after the request has taken effect. */
const failed = (code: ErrorCode): Outcomes => ({ ...LOST, firstCommand: code, read: code });

/** One or more codes for each kind of row in the table of outcomes. */
const OUTCOMES: { readonly [Code in ErrorCode]?: Outcomes } = {
  BUSY: everywhere("BUSY"),
  DISK_FULL: everywhere("DISK_FULL"),
  NOT_LEADER: everywhere(LATE),
  UNKNOWN_ACTOR: everywhere(LATE),
  UNREACHABLE: LOST,
  UNKNOWN_OUTCOME: LOST,
  ACTOR_FAILED: LOST,
  CLOSED: LOST,
  TOO_LARGE: everywhere("TOO_LARGE"),
  FORBIDDEN: everywhere("FORBIDDEN"),
  INVALID_ARGUMENT: everywhere("INVALID_ARGUMENT"),
  TRANSFER_FAILED: everywhere("TRANSFER_FAILED"),
  RESPONSE_TOO_LARGE: failed("RESPONSE_TOO_LARGE"),
  MACHINE_FAILED: failed("MACHINE_FAILED"),
  BAD_MESSAGE: failed("BAD_MESSAGE"),
  DISK_FAILED: failed("DISK_FAILED"),
};

const test = virtualSuite("client: error codes");
/** Enough for a first response on a busy host. */
const TIMEOUT_MS = 1_000;
/** Makes retry delays so long that the deadline comes first. */
const environment = { ...realEnvironment, random: { ...realEnvironment.random, next: () => 1_000 } };

/** Returns the codes that callers get from a leader that rejects every request with one code. */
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
    const respondToAll = (_request: unknown, responder: Responder<NodeResponse>): boolean => {
      responder.fail(scriptedError(code, { retryAfterMs: 100 }));
      return true;
    };
    node.openScript = [respondToAll];
    node.commandScript = [respondToAll];
    node.readScript = [respondToAll];
    node.otherScript = [respondToAll];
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

test("the caller's error code says whether the request may have taken effect", async () => {
  const codes = Object.keys(OUTCOMES).filter(isErrorCode);
  const ports = await choosePorts(codes.length);
  const found = await Promise.all(codes.map((code, i) => outcomesOf(code, ports[i] ?? 0)));
  for (const [i, code] of codes.entries()) {
    for (const [call, expected] of Object.entries(OUTCOMES[code] ?? {})) {
      const actual = found[i]?.[call as keyof Outcomes];
      const isLate = actual === "NO_LEADER" || actual === "TIMEOUT";
      assert.is(expected === LATE && isLate ? LATE : actual, expected, `${code}, in response to a ${call}`);
    }
  }
});

test.run();
