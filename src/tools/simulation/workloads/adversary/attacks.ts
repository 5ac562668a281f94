/**
 * Creates the messages of the adversary. They are generated from the declarations of all messages, commands and
 * queries, so new ones are attacked too. Each message starts as a valid message for a random name. Then some of its
 * parts are replaced, or get extreme values.
 */

import type { CallMessage } from "../../../../features/actors/messages.ts";
import { callSchema } from "../../../../features/actors/remote-calls.ts";
import { slotOf } from "../../../../features/actors/state.ts";
import { requestSchema } from "../../../../features/actors/stream-messages.ts";
import { COMMAND_ACCESS, QUERY_ACCESS } from "../../../../features/key-value/access.ts";
import {
  type Command,
  encodeCommand,
  encodeQuery,
  type KeyValueQuery,
  MAX_KEY_TTL_MS,
  MAX_LIST_LIMIT,
  MAX_TRANSACTION_LENGTH,
} from "../../../../features/key-value/payloads.ts";
import { RATE_LIMITS } from "../../../../features/key-value/spaces.ts";
import { queues } from "../../../../features/queue/machine.ts";
import type { NewJob } from "../../../../features/queue/producers.ts";
import { otherKeysOf } from "../../../../features/queue/records.ts";
import { FIELDS } from "../../../../features/rate-limit/machine.ts";
import { type DeclaredSchema, fields } from "../../../../features/shared/arguments.ts";
import type { AnyMachine } from "../../../../machine/typed/definition.ts";
import { ByteReader, ByteWriter } from "../../../../platform/codec/bytes.ts";
import { decodeValue, encodeValue } from "../../../../platform/codec/value-codec.ts";
import { MAX_TOPIC_LENGTH } from "../../../../platform/limits.ts";
import { encodeLeaseCommand, MAX_TTL_MS, MIN_TTL_MS } from "../../../../transport/protocol/leases.ts";
import { encodeCall } from "../../../../transport/protocol/machine-calls.ts";
import { NODE_RIGHTS, type NodeMessage } from "../../../../transport/protocol/node.ts";
import { readTarget, type Target, writeTarget } from "../../../../transport/protocol/target.ts";
import { MAX_MEMBER_BYTES, TOPIC_REQUESTS, type TopicRequest } from "../../../../transport/protocol/topics.ts";
import type { Prng } from "../../engine/prng.ts";
import { COUNTS, extremesOf } from "./extremes.ts";
import { ADVERSARY, INBOX, idOf, MACHINES, NEWS, SECRET, SPACES, USER_TYPE, VICTIMS } from "./names.ts";

/** Facts that help the adversary to aim its messages. It is given more than its secret would allow it to read. */
export interface Knowledge {
  readonly term: number;
  readonly sinceMs: number;
  readonly victimCall: Pick<CallMessage, "lane" | "number">;
  /** Returns the process that runs an actor, and the fencing token of the actor's slot. */
  find(name: string): { readonly owner: string | null; readonly token: number } | undefined;
}

export const VALUE = "forged";
const BYTES = encodeValue(VALUE);
const TTL_MS = 500;
const MUTATION_CHANCE = 0.15;
const EXTREME_CHANCE = 0.5;
const PAGE_LIMITS = [0, 1, MAX_LIST_LIMIT, 2 ** 32 - 1];
/** The longest valid id of a lease, or of a member of a topic. */
const LONGEST_ID = "a".repeat(64);

/**
 * An object with the fields of all members of a union. When a member gets a new field, the compiler demands it here.
 */
type AllFields<Union> = Record<Union extends unknown ? keyof Union : never, unknown>;

/** Returns either the usual value or one of the extremes. For fields that have no schema. */
export const vary = <T>(prng: Prng, usual: T, extremes: readonly T[]): T =>
  prng.chance(EXTREME_CHANCE) ? prng.pick(extremes) : usual;

const OWN_NAMES = [ADVERSARY, `${ADVERSARY}/`, `${ADVERSARY}/a`, `${ADVERSARY}/`.padEnd(MAX_TOPIC_LENGTH, "a")];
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

/** The usual arguments of all commands and queries of each machine, apart from the key. */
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
    ...{ rows: [{ id: "b", data: BYTES, delayMs: 0, maxItems: 3, maxBytes: 1_000, receipt: "a" }] },
    ...{ round: 0, receipts: ["a"], serial: 1, lastSerial: null, group: "a", limits: { concurrency: 1 } },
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

/**
 * Returns the fields of `ARGS` that the schema of a command or query accepts.
 *
 * @throws RangeError if the schema needs a field that `ARGS` lacks
 */
function argsOf({ name: machine, key = "", args: schemas }: AnyMachine, name: string): object | undefined {
  const findIssue = (value: unknown) => {
    const result = schemas?.[name]?.["~standard"].validate(value) as { readonly issues?: readonly Issue[] } | undefined;
    return result?.issues?.[0];
  };
  const args: Record<string, unknown> = { ...ARGS[machine], [key]: ADVERSARY };
  if (machine === queues.name && name === "push") delete args["group"]; // It would need `otherKeys`.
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

/**
 * Returns extreme arguments for a command or query.
 *
 * @throws RangeError if there is no value for a part of the schema
 */
export function createExtremeArgs(prng: Prng, machine: AnyMachine, name: string): object | undefined {
  const usual = argsOf(machine, name);
  const schema = machine.args?.[name] as DeclaredSchema | undefined;
  if (schema === undefined || usual === undefined) return usual;
  return extremesOf(schema.source, `${machine.name}.${name}`)(prng, usual) as object;
}

/** Returns a command that adds a job with extreme options to the inbox. A worker can take the job at once. */
export function createPush(prng: Prng, id: string): Uint8Array {
  const job = { queue: INBOX, id, data: "null", delayMs: 0, maxItems: 1_000, maxBytes: 1_000_000 };
  const args = { ...createExtremeArgs(prng, queues, "push"), ...job, ...WITHOUT_OTHER_KEYS };
  return encodeCall(queues, { type: "command", name: "push", args });
}

const WITHOUT_OTHER_KEYS = { group: undefined, ordered: undefined, descendants: undefined, otherKeys: undefined };

/** Returns a command that adds a flow in any queues and groups. Its `otherKeys` are sometimes incomplete, or forged. */
export function createFlow(prng: Prng): Uint8Array {
  const createJob = () => ({
    ...{ id: `${prng.below(1_000)}`, data: "null", delayMs: 0, removeOnFail: { count: 0 } },
    ...prng.pick([{}, {}, { group: prng.pick(["a", ADVERSARY]) }, { ordered: true }]),
  });
  const bounds = { maxItems: 100, maxBytes: 10_000 };
  const descendants = Array.from({ length: prng.below(3) }, (_, i) => ({
    ...{ ...createJob(), ...bounds, queue: prng.pick([ADVERSARY, INBOX, pickName(prng)]) },
    ...{ parent: prng.below(i + 1) - 1, isOptional: prng.chance(0.3) },
  }));
  const [queue, job]: [string, NewJob] = [prng.pick([ADVERSARY, INBOX]), { ...createJob(), descendants }];
  const needed = otherKeysOf(queue, [job]) ?? [];
  const keys = prng.pick([needed, needed, [], needed.slice(0, -1), needed.map(() => ADVERSARY)]);
  const otherKeys = keys.length > 0 ? keys : undefined;
  const [name, jobs] = prng.pick([["push", job] as const, ["pushBulk", { jobs: [job] }] as const]);
  const args = { ...bounds, ...jobs, queue, otherKeys };
  return prng.chance(MUTATION_CHANCE)
    ? withTarget({ type: "command", machine: queues.name, name, keys: [queue] }, args)
    : encodeCall(queues, { type: "command", name, args });
}

/** Encodes a call with a given target. The keys in the target need not match the keys in the arguments. */
const withTarget = (target: Target, args: unknown): Uint8Array =>
  writeTarget(new ByteWriter(), target).raw(encodeValue(args)).finish();

/** Returns a batch for each command that has a schema, with extreme arguments and a name that the adversary owns. */
export function createOwnCommands(prng: Prng, key: string): Uint8Array[][] {
  const id = "own";
  return CALLS.command
    .filter(([machine, name]) => machine.args?.[name] !== undefined)
    .map(([machine, name]) => {
      const args = { ...createExtremeArgs(prng, machine, name), [machine.key ?? ""]: key };
      const call = encodeCall(machine, { type: "command", name, args });
      return [
        encodeLeaseCommand({ type: "open", id, ttlMs: MAX_TTL_MS }),
        encodeLeaseCommand({ type: "call", id, handle: 1, call }),
      ];
    });
}

/** Returns a command of any machine, which sometimes uses a lease. */
export function createCommand(prng: Prng, lease: string): Uint8Array[] {
  const call = mutateCall(prng, prng.chance(0.3) ? createStoreCommand(prng) : createCall(prng, "command"));
  if (prng.chance(0.5)) return [call];
  const id = prng.chance(MUTATION_CHANCE) ? prng.pick(["other", "grace period", "", LONGEST_ID]) : lease;
  const last = prng.pick(["token", "token", "release", "end"] as const);
  const handle = vary(prng, 1, COUNTS);
  return [
    encodeLeaseCommand({ type: "open", id, ttlMs: vary(prng, TTL_MS, [MIN_TTL_MS, MAX_TTL_MS, prng.pick(COUNTS)]) }),
    encodeLeaseCommand({ type: "call", id, handle, call }),
    encodeLeaseCommand({ type: last, id, handle }),
  ];
}

/** Returns a query of any machine. */
export function createQuery(prng: Prng): Uint8Array {
  if (prng.chance(0.7)) return mutateCall(prng, createCall(prng, "query"));
  const key = pickName(prng);
  const query = {
    ...{ op: prng.pick(keysOf(QUERY_ACCESS)), key, prefix: key, after: vary(prng, "", OTHER_NAMES) },
    ...pickRange(prng),
  } satisfies AllFields<KeyValueQuery>;
  return mutateCall(prng, encodeQuery(query, pickSpace(prng)));
}

const pickRange = (prng: Prng) => ({ fromRevision: vary(prng, 1, COUNTS), limit: vary(prng, PAGE.limit, PAGE_LIMITS) });
const pickSpace = (prng: Prng): string => (prng.chance(0.5) ? "" : prng.pick(SPACES));

function createStoreCommand(prng: Prng): Uint8Array {
  const op = prng.pick(keysOf(COMMAND_ACCESS));
  const space = op === "update" ? vary(prng, RATE_LIMITS, SPACES) : pickSpace(prng);
  const key = pickName(prng) + (op === "update" ? `\0${prng.pick(["", "#", "#0", "-1", "ffffffff"])}` : "");
  if (op === "deletePrefix" || op === "deleteFirst") return encodeCommand({ op, prefix: key }, space);
  const write = {
    key,
    value: vary<unknown>(prng, VALUE, ["", `${Number.MAX_SAFE_INTEGER}`, new Uint8Array()]),
    by: vary(prng, 1, COUNTS) * prng.pick([1, -1]),
    expiry: vary<unknown>(prng, undefined, ["lease", 1, MAX_KEY_TTL_MS, prng.pick(COUNTS)]),
  };
  const repeat = (item: object): unknown => Array(vary(prng, 1, [0, 2, MAX_TRANSACTION_LENGTH])).fill(item);
  const type = prng.pick(keysOf(FIELDS));
  const expected = { revision: vary(prng, 0, COUNTS) };
  const command: Omit<AllFields<Command>, "prefix"> = {
    ...{ ...write, op, expected, maxValueBytes: vary(prng, 100, COUNTS), maxBytes: vary(prng, 1_000, COUNTS) },
    args: encodeValue({ ...(extremesOf(fields(FIELDS[type]), type)(prng) as object), type }),
    compare: repeat({ key: ADVERSARY, relation: "not", ...prng.pick([{ value: "" }, expected]) }),
    success: repeat({ ...write, op: prng.pick(["get", "delete", "put", "increment", "append"]) }),
    failure: repeat({ op: "get", key: pickName(prng) }),
  };
  return encodeCommand(command as Command, space);
}

function createCall(prng: Prng, type: "command" | "query"): Uint8Array {
  const [machine, name] = prng.pick(CALLS[type]);
  const key = pickName(prng);
  if (type === "query" && prng.chance(0.25)) {
    const changes = { type: "changes", topic: key || null, ...pickRange(prng) } as const;
    return encodeCall(machine, prng.chance(0.1) ? { type: "interface" } : changes);
  }
  const field = machine.key ?? "";
  const createArgs = () =>
    prng.chance(EXTREME_CHANCE) ? createExtremeArgs(prng, machine, name) : argsOf(machine, name);
  const given = machine.timerCommands?.includes(name) ? { ...ARGS[machine.name], [field]: key } : createArgs();
  const args = given !== undefined && field in given ? { ...given, [field]: key } : given;
  if (!prng.chance(MUTATION_CHANCE)) return encodeCall(machine, { type, name, args });
  // The target names a key that the token allows, while the arguments might name a different key.
  return withTarget({ type, machine: machine.name, name, keys: [ADVERSARY] }, args);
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

/** Flips one random bit of the bytes, or cuts off their end. */
export function mutateBytes(prng: Prng, bytes: Uint8Array): Uint8Array {
  const at = prng.below(bytes.byteLength);
  return prng.chance(0.2) ? bytes.slice(0, at) : bytes.with(at, (bytes[at] ?? 0) ^ (1 << prng.below(8)));
}

/** Returns a message to a node that carries no call. */
export function createNodeMessage(prng: Prng): NodeMessage {
  const type = prng.pick(keysOf(NODE_RIGHTS).filter((one) => !["commands", "queries", "poll"].includes(one)));
  return {
    ...{ type, id: type === "end-poll" ? vary(prng, 1, COUNTS) : "clients", packed: BYTES },
    ...{ secret: vary(prng, "", [LONGEST_ID]), session: vary(prng, prng.below(100), COUNTS) },
    ...{ after: 0, index: 0, offset: 0, agreedAt: 0, to: null, withDigest: false, isFull: true, machines: [] },
    changes: [{ type: "remove", id: "n1" }],
  } as NodeMessage;
}

/**
 * Returns a request to the leader's topics. Some requests subscribe to the calls that a process with actors receives,
 * or answer another user's call.
 */
export function createTopicRequest(prng: Prng, { term, find }: Knowledge): TopicRequest {
  const type = prng.pick(keysOf(TOPIC_REQUESTS));
  const host = find(prng.pick(VICTIMS))?.owner ?? "";
  const aimed = { "subscribe-calls": host, answer: `${term}.${prng.below(10)}` }[type as string];
  const id = prng.pick([host, host, "message", "call", "answer", "broadcast", "members", "", LONGEST_ID]);
  return {
    type,
    topic: aimed ?? pickName(prng),
    id,
    value: vary(prng, BYTES, [new Uint8Array(), new Uint8Array(MAX_MEMBER_BYTES)]),
  };
}

/**
 * Returns a call of an actor.
 *
 * @param changes fields that replace those of a valid call
 */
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
  const request = callOf(prng.chance(0.7) ? ADVERSARY : pickName(prng), knowledge, changes);
  return prng.chance(0.3) ? { ...request, value: varyCall(prng, decodeValue(request.value) as CallMessage) } : request;
}

/**
 * Returns a call with a few extreme fields, or a request for its stream. With many extreme fields, the process that
 * runs the actor would reject every call.
 */
function varyCall(prng: Prng, call: CallMessage): Uint8Array {
  if (prng.chance(0.2)) return encodeValue(extremesOf(requestSchema, "stream")(prng));
  const changes = Object.entries(extremesOf(callSchema, "call")(prng) as object).filter(() => prng.chance(0.2));
  return encodeValue({ ...call, ...Object.fromEntries(changes) });
}
