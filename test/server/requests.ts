/** Requests that a client sends to a node, for tests that do without the client library. */

import type { NodeRef } from "../../src/client/leader-tracker.ts";
import { encodeCommand } from "../../src/features/key-value/commands.ts";
import { encodeEntryData } from "../../src/transport/protocol/entry.ts";
import type { Outcome } from "../../src/transport/protocol/outcome.ts";

/** The options of most requests. */
export const ASK = { timeoutMs: 5_000 };

export const put = (key: string, value: string | Uint8Array): Uint8Array => encodeCommand({ op: "put", key, value });

/** Returns the number of the new session. */
export async function openSession(node: NodeRef): Promise<number> {
  const response = await node.ask({ type: "open-session", secret: "" }, ASK);
  if (response.type !== "session") throw new Error(`the response is ${response.type}`);
  return response.session;
}

interface CommandNumbers {
  /** The number of the first command. */
  readonly first?: number;
  /** The lowest number that is unanswered. */
  readonly floor?: number;
}

export async function sendCommands(
  node: NodeRef,
  session: number,
  commands: readonly Uint8Array[],
  { first = 1, floor = 1 }: CommandNumbers = {},
): Promise<Outcome[]> {
  const batch = encodeEntryData({ type: "commands", session, floor, first, commands });
  const response = await node.ask({ type: "commands", batch }, ASK);
  if (response.type !== "outcomes") throw new Error(`the response is ${response.type}`);
  return [...response.outcomes];
}

export const typesOf = (outcomes: readonly Outcome[]): string[] => outcomes.map(({ type }) => type);

/** Waits until the node has handled all messages that were sent to it before. */
export async function flush(node: NodeRef): Promise<void> {
  for (let i = 0; i < 2; i++) await node.ask({ type: "status" }, ASK);
}
