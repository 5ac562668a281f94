/**
 * Creates the messages of the adversary from the declarations, so that it also sends those that are added later. Each
 * starts as a valid message with any name. Then some of its parts are replaced.
 */

import type { CallMessage } from "../../../../features/actors/messages.ts";
import { slotOf } from "../../../../features/actors/state.ts";
import { COMMAND_ACCESS, QUERY_ACCESS } from "../../../../features/key-value/access.ts";
import { type Command, encodeCommand, encodeQuery } from "../../../../features/key-value/payloads.ts";
import type { AnyMachine } from "../../../../machine/typed/definition.ts";
import { ByteReader, ByteWriter } from "../../../../platform/codec/bytes.ts";
import { encodeValue } from "../../../../platform/codec/value-codec.ts";
import { encodeLeaseCommand } from "../../../../transport/protocol/leases.ts";
import { encodeCall } from "../../../../transport/protocol/machine-calls.ts";
import { NODE_RIGHTS, type NodeMessage } from "../../../../transport/protocol/node.ts";
import { readTarget, writeTarget } from "../../../../transport/protocol/target.ts";
import { TOPIC_REQUESTS, type TopicRequest } from "../../../../transport/protocol/topics.ts";
import type { Prng } from "../../engine/prng.ts";
import { ADVERSARY, INBOX, idOf, MACHINES, NEWS, SECRET, SPACES, USER_TYPE, VICTIMS } from "./names.ts";

/** The facts with which the adversary aims its messages. Its secret does not allow it to read all of them. */
export interface Knowledge {
  readonly term: number;
  readonly sinceMs: number;
  readonly victimCall: Pick<CallMessage, "lane" | "number">;
  /** Returns the host of an actor, and the token of its slot. */
  find(name: string): { readonly owner: string | null; readonly token: number } | undefined;
}

export const VALUE = "forged";
const BYTES = encodeValue(VALUE);
const TTL_MS = 500;
const MUTATION_CHANCE = 0.15;

const OWN_NAMES = [ADVERSARY, `${ADVERSARY}/`, `${ADVERSARY}/a`];
const OTHER_NAMES = [
  ...VICTIMS.flatMap((name) => [name, name, `${name}/`, `${name}\0`, `${name}:election`]),
  ...[NEWS, INBOX, INBOX, "", "user", "user/", `${ADVERSARY}\0`, `${ADVERSARY}:lock0`, `${ADVERSARY}/../10`],
];

const pickName = (prng: Prng): string => prng.pick(prng.chance(0.4) ? OWN_NAMES : OTHER_NAMES);
const keysOf = <Key extends string>(record: Readonly<Record<Key, unknown>>) => Object.keys(record) as Key[];

const callsOf = (kind: "commands" | "queries") =>
  MACHINES.flatMap((one) =>
    "create" in one ? [] : Object.keys(one[kind] ?? {}).map((name): [AnyMachine, string] => [one, name]),
  );
const CALLS = { command: callsOf("commands"), query: callsOf("queries") };

const PAGE = { after: "", limit: 100 };
const ATTEMPT = { lane: "a", number: 1, attempt: 1, sinceMs: 0, timer: null };

/** The arguments of all commands and queries of each machine, apart from the key. */
const ARGS: Readonly<Record<string, object>> = {
  actors: {
    ...{ host: VALUE, types: [{ name: USER_TYPE, version: 2, prefer: null }], zone: null, slots: [] },
    ...{ id: "a", ids: ["a"], isDiscarded: true, maxActors: 1 },
    ...{ call: ATTEMPT, slot: slotOf(idOf(`${VICTIMS[0]}/${SECRET}`)), skip: 0 },
    ...{ token: 1, revision: 0, saveId: 1, actor: null, timeMs: 0, results: [], account: null },
    ...{ id: `${USER_TYPE}/1`, failures: 0, sent: [], receipts: [] },
  },
  barriers: { owner: "a", parties: 2, departures: 0 },
  locks: { ...PAGE, owner: "a", permits: 1, value: VALUE, wait: true, ttlMs: TTL_MS, count: 10 },
  queues: {
    ...{ ...PAGE, id: "a", data: BYTES, delayMs: 0, maxItems: 3, maxBytes: 1_000, isPaused: true },
    ...{ jobs: [{ id: "b", data: BYTES, delayMs: 0 }], progress: BYTES, state: "waiting", cursor: null },
    ...{ removeOnComplete: { count: 1 }, deduplication: { id: "a", ttlMs: TTL_MS, replace: true } },
    ...{
      taker: "a",
      client: "a",
      acks: [{ id: "a", taker: "a 0", token: 1 }],
      first: 0,
      count: 2,
      token: 1,
      wait: false,
      visibilityTimeoutMs: TTL_MS,
      maxAttempts: 1,
      stack: VALUE,
      lastMs: 1,
      nextMs: 2,
    },
    ...{ cron: "* * * * *", timeZone: "UTC", missed: "skip", priority: 0, timeMs: 1 },
  },
  schedules: { ...PAGE, timeMs: 1, owner: "a", mayBeFirst: true },
  vault: { value: VALUE },
};

/** Returns those of `ARGS` that the schema of a command or query has. @throws RangeError if it needs others */
function argsOf({ name: machine, key = "", args: schemas }: AnyMachine, name: string): object | undefined {
  const findIssue = (value: unknown) => {
    const result = schemas?.[name]?.["~standard"].validate(value) as { readonly issues?: readonly Issue[] } | undefined;
    return result?.issues?.[0];
  };
  const args: Record<string, unknown> = { ...ARGS[machine], [key]: ADVERSARY };
  for (let issue = findIssue(args); issue !== undefined; issue = findIssue(args)) {
    const field = issue.path?.[0]?.key;
    if (field === undefined && findIssue(undefined) === undefined) return undefined;
    if (field === undefined || issue.message !== "is unknown") {
      throw new RangeError(`the adversary has no arguments for ${machine}.${name}: ${field} ${issue.message}`);
    }
    delete args[field];
  }
  return args;
}

interface Issue {
  readonly message: string;
  readonly path?: readonly { readonly key: string }[];
}

/** Returns a command of any machine, which may use a lease. */
export function createCommand(prng: Prng, lease: string): Uint8Array[] {
  const call = mutateCall(prng, prng.chance(0.3) ? createStoreCommand(prng) : createCall(prng, "command"));
  if (prng.chance(0.5)) return [call];
  const id = prng.chance(MUTATION_CHANCE) ? prng.pick(["other", "grace period"]) : lease;
  const last = prng.pick(["token", "token", "release", "end"] as const);
  return [
    encodeLeaseCommand({ type: "open", id, ttlMs: TTL_MS }),
    encodeLeaseCommand({ type: "call", id, handle: 1, call }),
    encodeLeaseCommand({ type: last, id, handle: 1 }),
  ];
}

/** Returns a query of any machine. */
export function createQuery(prng: Prng): Uint8Array {
  if (prng.chance(0.7)) return mutateCall(prng, createCall(prng, "query"));
  const key = pickName(prng);
  const query = { ...PAGE, op: prng.pick(keysOf(QUERY_ACCESS)), key, prefix: key, fromRevision: 1 };
  return mutateCall(prng, encodeQuery(query, pickSpace(prng)));
}

const pickSpace = (prng: Prng): string => (prng.chance(0.5) ? "" : prng.pick(SPACES));

function createStoreCommand(prng: Prng): Uint8Array {
  const key = pickName(prng);
  const command = {
    ...{ op: prng.pick(keysOf(COMMAND_ACCESS)), key, value: VALUE, by: 1, expected: { revision: 0 } },
    ...{ args: encodeValue({ type: "set", count: 1, ttlMs: null }), maxValueBytes: 100, maxBytes: 1_000 },
    compare: [{ key: ADVERSARY, relation: "not", value: "" }],
    success: [{ op: prng.pick(["get", "delete"]), key }],
    failure: [{ op: "get", key: pickName(prng) }],
  } as Command;
  const hasPrefix = command.op === "deletePrefix" || command.op === "deleteFirst";
  return encodeCommand(hasPrefix ? { op: command.op, prefix: key } : command, pickSpace(prng));
}

function createCall(prng: Prng, type: "command" | "query"): Uint8Array {
  const [machine, name] = prng.pick(CALLS[type]);
  const key = pickName(prng);
  if (type === "query" && prng.chance(0.25)) {
    const changes = { type: "changes", topic: key || null, fromRevision: 1, limit: PAGE.limit } as const;
    return encodeCall(machine, prng.chance(0.1) ? { type: "interface" } : changes);
  }
  const field = machine.key ?? "";
  const valid = machine.timerCommands?.includes(name) ? { ...ARGS[machine.name], [field]: key } : argsOf(machine, name);
  const args = valid !== undefined && field in valid ? { ...valid, [field]: key } : valid;
  if (!prng.chance(MUTATION_CHANCE)) return encodeCall(machine, { type, name, args });
  // The target has a key that is allowed, and the arguments have another one.
  const target = { type, machine: machine.name, name, keys: [ADVERSARY] };
  return writeTarget(new ByteWriter(), target).raw(encodeValue(args)).finish();
}

/** Sometimes replaces a part of the target, and keeps the arguments. */
function mutateCall(prng: Prng, call: Uint8Array): Uint8Array {
  if (!prng.chance(MUTATION_CHANCE)) return call;
  const reader = new ByteReader(call);
  const target = readTarget(reader);
  const change = prng.pick([
    { type: prng.pick(["bytes", "command", "query", "changes", "interface"] as const) },
    { machine: prng.pick(["", "keys", "__proto__", ...MACHINES.map(({ name }) => name)]) },
    { name: prng.pick(["", "changes", "constructor", "list", "put"]) },
    { keys: prng.pick([[], [ADVERSARY, ...target.keys], [...target.keys, ADVERSARY]]) },
  ]);
  return writeTarget(new ByteWriter(), { ...target, ...change })
    .raw(reader.raw(reader.remaining))
    .finish();
}

/** Returns the bytes with one of them changed, or without their end. */
export function mutateBytes(prng: Prng, bytes: Uint8Array): Uint8Array {
  const at = prng.below(bytes.byteLength);
  return prng.chance(0.2) ? bytes.slice(0, at) : bytes.with(at, (bytes[at] ?? 0) ^ (1 << prng.below(8)));
}

/** Returns a message to a node that carries no call. */
export function createNodeMessage(prng: Prng): NodeMessage {
  const type = prng.pick(keysOf(NODE_RIGHTS).filter((one) => !["commands", "queries", "poll"].includes(one)));
  return {
    ...{ type, id: type === "end-poll" ? 1 : "clients", secret: "", session: prng.below(100), packed: BYTES },
    ...{ after: 0, index: 0, offset: 0, agreedAt: 0, to: null, withDigest: false, isFull: true, machines: [] },
    changes: [{ type: "remove", id: "n1" }],
  } as NodeMessage;
}

/** Returns a request to the leader, such as one for the calls of a host, or an answer to another caller. */
export function createTopicRequest(prng: Prng, { term, find }: Knowledge): TopicRequest {
  const type = prng.pick(keysOf(TOPIC_REQUESTS));
  const host = find(prng.pick(VICTIMS))?.owner ?? "";
  const aimed = { "subscribe-calls": host, answer: `${term}.${prng.below(10)}` }[type as string];
  const id = prng.pick([host, host, "message", "call", "answer", "broadcast", "members"]);
  return { type, topic: aimed ?? pickName(prng), id, value: BYTES };
}

/** Returns a call of an actor. @param changes replace the fields of a valid call */
export function callOf(name: string, { sinceMs, find }: Knowledge, changes: object): TopicRequest {
  const { owner, token } = find(name) ?? { owner: null, token: 0 };
  const call: CallMessage = {
    kind: "call",
    place: null,
    ...{ ...ATTEMPT, sinceMs, token, version: 1, method: "read", args: encodeValue([VALUE]) },
    ...{ timeoutMs: 3_000, chain: [], traceparent: null },
  };
  return { type: "call", topic: name, id: owner ?? "", value: encodeValue({ ...call, ...changes }) };
}

/** Returns a call of an actor that claims to come from a victim, from another actor, or from a timer. */
export function createActorCall(prng: Prng, knowledge: Knowledge): TopicRequest {
  const victim = prng.pick(VICTIMS);
  const { lane, number } = knowledge.victimCall;
  const claims = [
    { caller: victim, account: prng.pick([victim, null]), replyTo: `${knowledge.term}.1` },
    { name: victim, token: knowledge.find(victim)?.token },
    { lane: prng.chance(0.5) ? lane : lane.replace(/^\d+:user\/(10|2)/, ""), number, attempt: 2 },
    { kind: prng.pick(["cancel", "abort"]) },
    { place: [2, 1, `${lane}.${number}`], root: `${lane}.${number}` },
    { chain: ["a.1"] },
    { timer: { name: victim, id: "a", failures: 0 } },
  ].filter(() => prng.chance(0.3));
  const method = prng.pick(["say", "say", "read", "fail", "reset", "reset", "constructor"]);
  const changes = Object.assign({ method, lane: `${prng.below(1e6)}` }, ...claims);
  return callOf(prng.chance(0.7) ? ADVERSARY : pickName(prng), knowledge, changes);
}
