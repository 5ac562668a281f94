/**
 * Lists every message, command and query that exists, sends each with every kind of secret, and compares the answers with
 * `src/guides/reference/rights.md`. `RIGHTS=write node test/platform/security/declarations.test.ts` updates that table.
 */

import { readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { COMMAND_ACCESS, QUERY_ACCESS } from "../../../src/features/key-value/access.ts";
import { BUILT_IN_MACHINES, machineOf } from "../../../src/features/machines.ts";
import { type Grant, hasCode, realEnvironment } from "../../../src/index.ts";
import { ByteWriter } from "../../../src/platform/codec/bytes.ts";
import { DEFAULT_LIMITS } from "../../../src/platform/limits.ts";
import { createSecurity } from "../../../src/platform/security/create-security.ts";
import { RIGHTS, type Right, type Scope } from "../../../src/platform/security/rights.ts";
import { startDirectory } from "../../../src/server/directory/index.ts";
import type { Protocol } from "../../../src/transport/mailbox/index.ts";
import { createPages } from "../../../src/transport/mailbox/pages.ts";
import {
  DIRECTORY_ACTOR,
  DIRECTORY_RIGHTS,
  type DirectoryMessage,
  directoryProtocol,
} from "../../../src/transport/protocol/directory.ts";
import { encodeBatch, encodeList } from "../../../src/transport/protocol/entry.ts";
import { encodeLeaseCommand } from "../../../src/transport/protocol/leases.ts";
import { NODE_ACTOR, NODE_RIGHTS, type NodeMessage, nodeProtocolWith } from "../../../src/transport/protocol/node.ts";
import { type Target, writeTarget } from "../../../src/transport/protocol/target.ts";
import {
  NO_VALUE,
  TOPIC_REQUESTS,
  TOPICS_ACTOR,
  type TopicRequestType,
  topicsProtocol,
} from "../../../src/transport/protocol/topics.ts";
import { SECRET, secretFor, withSecureCluster } from "../../support/secure-cluster.ts";
import { suite } from "../../support/suite.ts";
import { choosePorts } from "../../support/virtual-time.ts";

const test = suite("security: declarations");

const FILE = path.join(import.meta.dirname, "..", "..", "..", "src/guides/reference/rights.md");

/** The keys with which calls are sent. */
const NAMES = ["a/1", "a/", ""] as const;

interface Call {
  /** The first two columns of the table. */
  readonly to: string;
  readonly name: string;
  readonly actor: string;
  readonly protocol: Protocol<unknown, unknown>;
  /** Returns all ways to send it with a key. */
  messagesFor(key: string): readonly unknown[];
}

const machines = machineOf({});
const nodeProtocol = nodeProtocolWith((target) => machines.scopesOf?.(target) ?? []);

/** No session has this number, so commands that are allowed have no effect. */
const batchOf = (...commands: Uint8Array[]): NodeMessage => ({
  type: "commands",
  batch: encodeBatch({ type: "commands", session: 0, floor: 1, first: 1, commands }),
});
const queriesOf = (...queries: Uint8Array[]): NodeMessage => ({
  type: "queries",
  consistency: "stale",
  anywhere: true,
  minIndex: 0,
  queries: encodeList(queries),
});
const pollOf = (query: Uint8Array): NodeMessage => ({ type: "poll", id: 1, waitMs: 0, query });

function callOf(machine: string, type: Target["type"], name: string): Call {
  const messagesFor = (key: string): NodeMessage[] => {
    const call = writeTarget(new ByteWriter(), { type, machine, name, keys: [key] }).finish();
    if (type !== "command") return [queriesOf(call), pollOf(call)];
    return [batchOf(call), batchOf(encodeLeaseCommand({ type: "call", id: "lease", handle: 1, call }))];
  };
  return { to: machine || "keys", name: name || type, actor: NODE_ACTOR, protocol: nodeProtocol, messagesFor };
}

const callsOfSpace = (space: string): Call[] => [
  ...Object.keys(COMMAND_ACCESS).map((name) => callOf(space, "command", name)),
  ...Object.keys(QUERY_ACCESS).map((name) => callOf(space, "query", name)),
];

const MACHINE_CALLS = BUILT_IN_MACHINES.flatMap((machine): Call[] => {
  if (!("commands" in machine)) return callsOfSpace(machine.name);
  const commands = Object.keys(machine.commands).filter((name) => !machine.timerCommands?.includes(name));
  return [
    ...commands.map((name) => callOf(machine.name, "command", name)),
    ...Object.keys(machine.queries ?? {}).map((name) => callOf(machine.name, "query", name)),
    ...(machine.changes === undefined ? [] : [callOf(machine.name, "changes", "")]),
    callOf(machine.name, "interface", ""),
  ];
});

/** A limited secret has to be able to send these. Others lack their fields, so they are harmless if they are allowed. */
const NODE_SAMPLES: { readonly [Type in NodeMessage["type"]]?: NodeMessage } = {
  raft: { type: "raft", packed: Uint8Array.of(255) },
  commands: batchOf(),
  queries: queriesOf(),
  "open-session": { type: "open-session", secret: "" },
  "keep-session": { type: "keep-session", session: 0, secret: "" },
  "renew-lease": { type: "renew-lease", id: "lease" },
  "end-poll": { type: "end-poll", id: 1 },
};

const messagesTo = (to: string, actor: string, protocol: Protocol<unknown, unknown>, names: readonly string[]) =>
  names.map((name) => ({ to, name, actor, protocol }));

const CALLS: readonly Call[] = [
  // A poll is sent with every query.
  ...messagesTo("a node", NODE_ACTOR, nodeProtocol, Object.keys(NODE_RIGHTS))
    .filter(({ name }) => name !== "poll")
    .map((call) => ({ ...call, messagesFor: () => [NODE_SAMPLES[call.name as never] ?? { type: call.name }] })),
  ...messagesTo("a directory", DIRECTORY_ACTOR, directoryProtocol, Object.keys(DIRECTORY_RIGHTS)).map((call) => ({
    ...call,
    messagesFor: () => [{ type: call.name } as DirectoryMessage],
  })),
  ...messagesTo("the leader", TOPICS_ACTOR, topicsProtocol, Object.keys(TOPIC_REQUESTS)).map((call) => ({
    ...call,
    messagesFor: (topic: string) => [{ type: call.name as TopicRequestType, topic, id: "", value: NO_VALUE }],
  })),
  ...callsOfSpace(""),
  callOf("", "interface", ""),
  ...MACHINE_CALLS,
];

/** Returns the last three columns of the table. */
function describe({ protocol, messagesFor }: Call, key: string): string {
  const [message] = messagesFor(key);
  const writer = new ByteWriter();
  protocol.message.write(writer, message);
  const right = protocol.rightOf(writer.finish());
  const [scope] = protocol.scopesOf(message);
  if (scope === undefined) return `${right} | always | `;
  if (scope.machine === null) return `${right} | never | `;
  const verbs = scope.verbs.map((verb) => `\`${verb}\``).join(" or ") || "any verb";
  return `${right} | ${verbs} of \`${scope.machine}\` | ${describeNames(scope, key)}`;
}

function describeNames({ touches, name }: Scope, key: string): string {
  if (touches === "name") return "its name";
  if (touches === "prefix") return name === key ? "its prefix" : "all names";
  return name === key ? "any name in its prefix" : "any name";
}

function createTable(): string {
  const rows = new Map<string, string[]>();
  const add = (to: string, name: string, columns: string): void =>
    void rows.set(`${to} | NAMES | ${columns}`, [...(rows.get(`${to} | NAMES | ${columns}`) ?? []), name]);
  for (const call of CALLS) {
    const [ofName, ofPrefix] = [describe(call, "a/1"), describe(call, "a/")];
    add(call.to, `\`${call.name}\``, ofName);
    if (ofPrefix !== ofName) add(call.to, `\`${call.name}\` of a type`, ofPrefix);
  }
  const ui = { getPage: async () => "", getRecording: () => "", isMemberOrigin: () => false };
  for (const [page, { right }] of Object.entries(createPages({ ui }))) {
    const limited = { none: "always | ", read: "`read` of `metrics` | all names", admin: "never | " }[right];
    add("HTTP", `\`${page}\``, `${right} | ${limited}`);
  }
  return [
    "# Rights",
    "",
    "This table lists what a secret or [token](../how-to/give-users-tokens.md) needs for each message, command and query of",
    "the protocol. To write the `allow` of a token, the shorter table in [Secrets and tokens](tokens.md) is usually enough.",
    "",
    "- **Right.** Every secret needs the right in this column, or a higher right. From the lowest to the highest, the rights",
    "  are `none`, `read`, `write`, `admin` and `node`.",
    "- **Verb.** A limited secret is a secret that allows only certain names. It also needs the verb in this column.",
    '  "Always" means that it needs no verb, and "never" means that no limited secret may send the message.',
    "- **Names.** A limited secret needs the verb for these names. For example, `put` needs `write` of `keys` for the key",
    "  that it writes, and `list` needs `read` or `write` for the whole prefix that it lists.",
    "",
    "The messages `commands`, `queries` and `poll` only carry the calls of state machines, and each call is checked by its",
    "own row. HTTP pages read the secret from the header `Authorization: Bearer SECRET`.",
    "",
    "The table is generated from the code, and a test sends each message with every kind of secret.",
    "",
    "| receiver | messages | right | verb | names |",
    "| --- | --- | --- | --- | --- |",
    ...[...rows].map(([row, names]) => `| ${row.replace("NAMES", names.join(", "))} |`),
    "",
  ].join("\n");
}

test("rights.md lists the rights of every message, command, query and page", () => {
  if (process.env["RIGHTS"] === "write") writeFileSync(FILE, createTable());
  assert.ok(readFileSync(FILE, "utf8") === createTable(), "out of date: run this file with RIGHTS=write");
});

test("every command and query of the built-in machines declares its access", () => {
  for (const machine of BUILT_IN_MACHINES) {
    if (!("commands" in machine)) continue;
    const names = MACHINE_CALLS.filter(({ to, name }) => to === machine.name && name !== "interface");
    assert.equal(Object.keys(machine.access ?? {}).sort(), names.map(({ name }) => name).sort(), machine.name);
  }
});

/** A secret, with what it is meant to allow. */
interface SecretKind {
  readonly right: Right;
  readonly limits?: { readonly machines: readonly string[]; readonly verbs: readonly string[]; readonly name: string };
}

const MACHINES = ["keys", "topics", "metrics", ...BUILT_IN_MACHINES.map(({ name }) => name)];
const VERBS = ["read", "write", "take", "manage", "host"];

const SECRET_KINDS: readonly SecretKind[] = [
  ...(["node", "admin", "write", "read"] as const).map((right) => ({ right })),
  { right: "write", limits: { machines: [], verbs: [], name: "" } },
  ...(["read", "admin"] as const).map((right) => ({ right, limits: { machines: MACHINES, verbs: VERBS, name: "" } })),
  ...VERBS.flatMap((verb) =>
    [...NAMES, "a", "a/10"].map((name) => ({
      right: "write" as const,
      limits: { machines: MACHINES, verbs: [verb], name },
    })),
  ),
  ...MACHINES.map((one) => ({ right: "write" as const, limits: { machines: [one], verbs: VERBS, name: "" } })),
];

function createKeyOf({ right, limits }: SecretKind): string {
  if (right === "node") return SECRET;
  const byVerb = Object.fromEntries(limits?.verbs.map((verb) => [verb, [limits.name]]) ?? []);
  const allow = limits === undefined ? "all" : Object.fromEntries(limits.machines.map((name) => [name, byVerb]));
  return secretFor({ right: right as Grant["right"], allow });
}

/** Reads the table, as a user would. */
function readRows(): (call: Call, key: string) => readonly string[] {
  const rows = new Map<string, string[]>();
  for (const line of readFileSync(FILE, "utf8").split("\n")) {
    const [, to, names = "", ...columns] = line.split("|").map((cell) => cell.trim());
    for (const name of names.split(", ")) rows.set(`${to} ${name.replaceAll("`", "")}`, columns);
  }
  return ({ to, name }, key) =>
    (key === "a/" && rows.get(`${to} ${name} of a type`)) || (rows.get(`${to} ${name}`) ?? []);
}

function isAllowedByRow([right, needs = "", names]: readonly string[], kind: SecretKind, key: string): boolean {
  const { limits } = kind;
  if (right === "none") return true;
  if (RIGHTS.indexOf(kind.right) < RIGHTS.indexOf(right as Right)) return false;
  if (limits === undefined) return true;
  if (needs === "always" || needs === "never") return needs === "always" && limits.machines.length > 0;
  const [machine = "", ...verbs] = [...needs.matchAll(/`(.*?)`/g)].map(([, word = ""]) => word).reverse();
  if (!limits.machines.includes(machine)) return false;
  if (verbs.length > 0 && !verbs.some((verb) => limits.verbs.includes(verb))) return false;
  const isCovered = limits.name === "" || (limits.name === "a/" && key !== "");
  const byNames: Readonly<Record<string, boolean>> = {
    "its name": isCovered || limits.name === key,
    "its prefix": isCovered,
    "all names": limits.name === "",
    "any name in its prefix": isCovered || limits.name.startsWith(key),
    "any name": true,
  };
  return byNames[names ?? ""] ?? false;
}

test.virtual("each kind of secret is denied exactly the messages, commands and queries that the table denies it", () =>
  withSecureCluster(1, async ({ start, system, peers }) => {
    await (await start("n1")).client.put("a", "ready");
    const [port = 0] = await choosePorts(1);
    const url = `ws://127.0.0.1:${port}`;
    const environment = { ...realEnvironment, security: createSecurity({ secret: [SECRET] }) };
    const directory = await startDirectory({
      cluster: "conclave",
      url,
      host: "127.0.0.1",
      port,
      environment,
      members: [],
      allowedOrigins: [],
      limits: DEFAULT_LIMITS,
      onEvent: () => {},
    });
    const rowOf = readRows();
    const wrong: string[] = [];
    const counts = { allowed: 0, denied: 0 };
    for (const kind of SECRET_KINDS) {
      const sender = system(createKeyOf(kind));
      const send = async (call: Call, key: string, message: unknown): Promise<void> => {
        const receiver = sender.ref(
          `${call.actor === DIRECTORY_ACTOR ? url : peers["n1"]}/${call.actor}`,
          call.protocol,
        );
        const error = await receiver.ask(message, { timeoutMs: 10_000 }).catch((thrown: unknown) => thrown);
        assert.not(hasCode(error, "UNREACHABLE", "TIMEOUT"), `${call.name}: ${error}`);
        const isAllowed = !hasCode(error, "FORBIDDEN") || !/^(This|The secret) /.test(error.message);
        counts[isAllowed ? "allowed" : "denied"]++;
        if (isAllowed === isAllowedByRow(rowOf(call, key), kind, key)) return;
        wrong.push(`${call.name} to ${call.to} with "${key}" and ${JSON.stringify(kind)}: ${error}`);
      };
      await Promise.all(
        CALLS.flatMap((call) => NAMES.flatMap((key) => call.messagesFor(key).map((one) => send(call, key, one)))),
      );
    }
    await directory.close();
    assert.equal(wrong.slice(0, 5), []);
    assert.ok(counts.allowed > 5_000 && counts.denied > 5_000, JSON.stringify(counts));
  }),
);

test.run();
