/**
 * Lists every message, command and query that exists, and sends each with every kind of secret and token.
 * `RIGHTS=write node test/platform/security/declarations.test.ts` updates the table in `src/guides/reference/rights.md`.
 */

import { readFileSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { custom } from "../../../src/features/custom/machine.ts";
import type { Command, KeyValueQuery } from "../../../src/features/key-value/commands.ts";
import { BUILT_IN_MACHINES } from "../../../src/features/machines.ts";
import { type Allow, hasCode } from "../../../src/index.ts";
import { ByteWriter } from "../../../src/platform/codec/bytes.ts";
import { DEFAULT_LIMITS } from "../../../src/platform/limits.ts";
import { realEnvironment } from "../../../src/platform/runtime/real-environment.ts";
import { createSecurity } from "../../../src/platform/security/create-security.ts";
import { NOT_FOR_TOKENS, RIGHTS, type Right } from "../../../src/platform/security/rights.ts";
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
import { NODE_ACTOR, NODE_RIGHTS, type NodeMessage, nodeProtocol } from "../../../src/transport/protocol/node.ts";
import { type Target, writeTarget } from "../../../src/transport/protocol/target.ts";
import {
  NO_VALUE,
  TOPIC_RIGHTS,
  TOPICS_ACTOR,
  type TopicRequestType,
  topicsProtocol,
} from "../../../src/transport/protocol/topics.ts";
import { SECRET, type SecureCluster, secretFor, tokenFor, withSecureCluster } from "../../support/secure-cluster.ts";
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

// biome-ignore format: a table
const KEY_COMMANDS: Record<Command["op"], 0> = {
  put: 0, delete: 0, cas: 0, increment: 0, append: 0, transaction: 0, update: 0, deletePrefix: 0, deleteFirst: 0,
};
const KEY_QUERIES: Record<KeyValueQuery["op"], 0> = { get: 0, list: 0, changes: 0 };

const callsOfSpace = (space: string): Call[] => [
  ...Object.keys(KEY_COMMANDS).map((name) => callOf(space, "command", name)),
  ...Object.keys(KEY_QUERIES).map((name) => callOf(space, "query", name)),
];

const MACHINE_CALLS = [...BUILT_IN_MACHINES, custom].flatMap((machine): Call[] => {
  if (!("commands" in machine)) return callsOfSpace(machine.name);
  const commands = Object.keys(machine.commands).filter((name) => !machine.timerCommands?.includes(name));
  return [
    ...commands.map((name) => callOf(machine.name, "command", name)),
    ...Object.keys(machine.queries ?? {}).map((name) => callOf(machine.name, "query", name)),
    ...(machine.changes === undefined ? [] : [callOf(machine.name, "changes", "")]),
  ];
});

/** The other messages are sent without their fields, so that they are harmless if they are allowed. */
const NODE_SAMPLES: { readonly [Type in NodeMessage["type"]]?: NodeMessage } = {
  raft: { type: "raft", packed: Uint8Array.of(255) },
  commands: batchOf(),
  queries: queriesOf(),
  "open-session": { type: "open-session", secret: "" },
  "keep-session": { type: "keep-session", session: 0, secret: "" },
  "renew-lease": { type: "renew-lease", id: "lease" },
  wait: { type: "wait", queue: "has a job", consumer: "t", count: 1 },
  "end-wait": { type: "end-wait", consumer: "other" },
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
  ...messagesTo("the leader", TOPICS_ACTOR, topicsProtocol, Object.keys(TOPIC_RIGHTS)).map((call) => ({
    ...call,
    messagesFor: (topic: string) => [{ type: call.name as TopicRequestType, topic, id: "", value: NO_VALUE }],
  })),
  ...callsOfSpace(""),
  ...MACHINE_CALLS,
];

/** The parts of `allow`, each as a function of the one name that it lists. */
const ALLOWS = {
  keys: (name) => ({ keys: [name] }),
  topics: (name) => ({ topics: [name] }),
  "actors.read": (name) => ({ actors: { read: [name] } }),
  "actors.write": (name) => ({ actors: { write: [name] } }),
} satisfies Record<string, (name: string) => Allow>;
type Part = keyof typeof ALLOWS;

type Rule = "always" | "never" | readonly [needed: "its name" | "its prefix" | "any actor of its type", ...Part[]];

/** The promise of SECURITY.md. It is written by hand, so that the test fails if any other message opens to tokens. */
const TOKEN_RULES: Readonly<Record<string, Rule>> = {
  "a node: subscribe": "always",
  "a node: members": "always",
  "a node: queries": "always",
  "a node: end-poll": "always",
  "a directory: list": "always",
  "a directory: subscribe": "always",
  "the leader: unsubscribe": "always",
  "the leader: subscribe-answers": "always",
  "the leader: subscribe": ["its name", "topics"],
  "the leader: subscribe-broadcasts": ["its name", "actors.read"],
  "the leader: call": ["its name", "actors.write"],
  "the leader: signal": ["its name", "actors.write"],
  "keys: get": ["its name", "keys"],
  "keys: list": ["its prefix", "keys"],
  "keys: changes": ["its prefix", "keys"],
  "actors: generation": ["its name", "actors.write"],
  "actors: placement": ["any actor of its type", "actors.read", "actors.write"],
  "actors: changes": ["any actor of its type", "actors.read", "actors.write"],
};

const ruleOf = ({ to, name }: Call): Rule => TOKEN_RULES[`${to}: ${name}`] ?? "never";

function rightOf({ protocol, messagesFor }: Call): Right {
  const writer = new ByteWriter();
  protocol.message.write(writer, messagesFor("")[0]);
  return protocol.rightOf(writer.finish());
}

const hasRightFor = (right: Right, call: Call): boolean => RIGHTS.indexOf(right) >= RIGHTS.indexOf(rightOf(call));

function isPromised(call: Call, key: string, part: Part, listed: string): boolean {
  const rule = ruleOf(call);
  if (typeof rule === "string") return rule === "always";
  const [needed, ...parts] = rule;
  if (!parts.includes(part) || (call.name === "subscribe-broadcasts" && key === "")) return false;
  const isCovered = listed === "" || (listed === "a/" && key !== "");
  if (needed === "any actor of its type") return key === "a/" && listed !== "a";
  return isCovered || (needed === "its name" && listed === key);
}

function createTable(): string {
  const rows = new Map<string, string[]>();
  const add = (to: string, name: string, right: Right, rule: Rule): void => {
    const needs = typeof rule === "string" ? rule : `${rule[0]} in \`${rule.slice(1).join("` or `")}\``;
    const row = `${to} | NAMES | ${right} | ${needs}`;
    rows.set(row, [...(rows.get(row) ?? []), `\`${name}\``]);
  };
  for (const call of CALLS) add(call.to, call.name, rightOf(call), ruleOf(call));
  const ui = { getPage: async () => "", getRecording: () => "", isMemberOrigin: () => false };
  for (const [page, { right }] of Object.entries(createPages({ ui })))
    add("HTTP", page, right, right === "none" ? "always" : "never");
  return [
    "# Rights",
    "",
    "This table lists what a secret or [token](../how-to/give-users-tokens.md) needs for each message, command and query of",
    "the protocol. To write the `allow` of a token, the shorter table in [Secrets and tokens](tokens.md) is enough.",
    "",
    "- **Right.** Every secret and token needs the right in this column, or a higher right. From the lowest to the highest,",
    "  the rights are `none`, `read`, `write`, `admin` and `node`.",
    '- **Token.** A token also needs this name in its `allow`. "Always" means that every token can send the message, and',
    '  "never" means that no token can.',
    "",
    "The messages `commands`, `queries` and `poll` only carry the calls of state machines, and each call has its own row.",
    "HTTP pages read the secret from the header `Authorization: Bearer SECRET`.",
    "",
    "A test generates this table, and sends each message with every kind of secret and token.",
    "",
    "| receiver | messages | right | token |",
    "| --- | --- | --- | --- |",
    ...[...rows].map(([row, names]) => `| ${row.replace("NAMES", names.join(", "))} |`),
    "",
  ].join("\n");
}

test("rights.md lists the rights of every message, command, query and page", () => {
  if (process.env["RIGHTS"] === "write") writeFileSync(FILE, createTable());
  assert.ok(readFileSync(FILE, "utf8") === createTable(), "out of date: run this file with RIGHTS=write");
});

/** Sends every message with a secret or token. `denial` is the text of `FORBIDDEN`, or null if the message has passed. */
type SendAll = (secret: string) => Promise<{ call: Call; key: string; denial: string | null }[]>;

const withReceivers = (body: (sendAll: SendAll, cluster: SecureCluster) => Promise<void>) => () =>
  withSecureCluster(1, async (cluster) => {
    const { client } = await cluster.start("n1");
    await Promise.all([client.put("a", "ready"), client.queue("has a job").push(null)]);
    const [port = 0] = await choosePorts(1);
    const url = `ws://127.0.0.1:${port}`;
    const environment = { ...realEnvironment, security: createSecurity({ secret: [SECRET] }) };
    const options = { cluster: "conclave", members: [], allowedOrigins: [], limits: DEFAULT_LIMITS, onEvent: () => {} };
    const directory = await startDirectory({ ...options, url, host: "127.0.0.1", port, environment });
    const sendAll: SendAll = async (secret) => {
      const sender = cluster.system(secret);
      // Connects first, because only 1,000 messages can wait for a link.
      await cluster.ref(sender, "n1").ask({ type: "members" }, { timeoutMs: 10_000 });
      const send = async (call: Call, key: string, message: unknown) => {
        const address = `${call.actor === DIRECTORY_ACTOR ? url : cluster.peers["n1"]}/${call.actor}`;
        const receiver = sender.ref(address, call.protocol);
        receiver.tell(message);
        const error = await receiver.ask(message, { timeoutMs: 10_000 }).catch((thrown: unknown) => thrown);
        assert.not(hasCode(error, "UNREACHABLE", "TIMEOUT"), `${call.name}: ${error}`);
        return { call, key, denial: hasCode(error, "FORBIDDEN") ? error.message : null };
      };
      return Promise.all(
        CALLS.flatMap((call) => NAMES.flatMap((key) => call.messagesFor(key).map((one) => send(call, key, one)))),
      );
    };
    await body(sendAll, cluster).finally(() => directory.close());
  });

test.virtual(
  "a secret is denied exactly the messages that need a higher right",
  withReceivers(async (sendAll) => {
    for (const right of ["read", "write", "admin", "node"] as const) {
      for (const { call, denial } of await sendAll(right === "node" ? SECRET : secretFor({ right }))) {
        assert.is(denial === null, hasRightFor(right, call), `${call.name} to ${call.to} with "${right}": ${denial}`);
      }
    }
  }),
);

test.virtual(
  "a token can send only the promised messages, and none of them adds an entry to the log",
  withReceivers(async (sendAll, { nodes }) => {
    const getLastIndex = () => nodes.get("n1")?.status().lastIndex;
    const before = getLastIndex();
    const passed = new Set<string>();
    for (const part of Object.keys(ALLOWS) as Part[]) {
      for (const [i, listed] of ["", ...NAMES, "a", "a/10"].entries()) {
        const right = i === 0 ? "read" : "write";
        for (const { call, key, denial } of await sendAll(tokenFor(`${part} ${i}`, ALLOWS[part](listed), { right }))) {
          const what = `${call.name} to ${call.to} for "${key}", with "${right}" and "${listed}" in ${part}: ${denial}`;
          assert.is(denial === null, hasRightFor(right, call) && isPromised(call, key, part, listed), what);
          if (denial === null) passed.add(`${call.to}: ${call.name}`);
          else if (ruleOf(call) === "never") assert.ok(denial.endsWith(NOT_FOR_TOKENS), what);
        }
      }
    }
    assert.equal([...passed].sort(), Object.keys(TOKEN_RULES).sort());
    assert.is(getLastIndex(), before);
  }),
);

test.run();
