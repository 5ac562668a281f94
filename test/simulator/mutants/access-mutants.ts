/** Mutants of the rights of secrets, and of the rights and limits of tokens. */

import type { Mutant } from "./mutant.ts";

const TOKEN_ACCESS = "server/requests/token-access.ts";
const ADVERSARY = { profile: "calm", features: ["adversary"] } as const;
/** Nodes have to read snapshots. */
const RESTARTS = {
  ...ADVERSARY,
  profile: "faulty",
  faultKinds: ["kill"],
  caughtBy: ["snapshot-exact", "divergence-detection", "state-machine-safety"],
} as const;

export const ACCESS_MUTANTS: readonly Mutant[] = [
  {
    name: "stranger-admitted",
    rule: "A node rejects a process without a secret.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "platform/security/secret-authenticator.ts",
        find: 'throw new ConclaveError("SECRET_REQUIRED", "this cluster requires a secret");',
        replace: 'return { ...identityOf([]), right: "none" };',
      },
    ],
  },
  {
    name: "forged-grant-accepted",
    rule: "A node rejects a token whose grant was changed.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      { file: "platform/security/secret-authenticator.ts", find: "if (!isProven) throw", replace: "if (false) throw" },
    ],
  },
  {
    name: "expired-secret-accepted",
    rule: "A node rejects a secret or token that has expired.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      { file: "platform/security/secret-authenticator.ts", find: "identity.expiresAt <= timeMs()", replace: "false" },
      { file: "transport/link/link.ts", find: "expiresAt - clock.timeMs()", replace: "Infinity" },
    ],
  },
  {
    name: "token-derives-token",
    rule: "Nothing can be derived from a token.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      { file: "platform/security/grant.ts", find: "grants.some(({ names }) => names !== null)", replace: "false" },
    ],
  },
  {
    name: "derived-secret-widens",
    rule: "A derived secret has no higher right than the secrets from which it is derived.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "log-protected"],
    edits: [{ file: "platform/security/grant.ts", find: "RIGHTS.find(", replace: "RIGHTS.findLast(" }],
  },
  {
    name: "forged-subject-accepted",
    rule: "A node rejects a secret that names another subject than its parent.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [{ file: "platform/security/grant.ts", find: ".size <= 1", replace: ".size <= 2" }],
  },
  {
    name: "reader-opens-session",
    rule: "A secret that only reads adds nothing to the log.",
    ...ADVERSARY,
    caughtBy: ["log-protected"],
    edits: [{ file: "transport/protocol/node.ts", find: '"open-session": "write"', replace: '"open-session": "read"' }],
  },
  {
    name: "reader-calls-actor",
    rule: "A secret or token that only reads can't call actors.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [{ file: "transport/protocol/topics.ts", find: 'call: "write"', replace: 'call: "read"' }],
  },
  {
    name: "token-opens-session",
    rule: "A token adds nothing to the log.",
    ...ADVERSARY,
    caughtBy: ["log-protected"],
    edits: [{ file: TOKEN_ACCESS, find: 'case "end-poll":', replace: 'case "end-poll": case "open-session":' }],
  },
  {
    name: "token-sends-commands",
    rule: "A token can't send commands.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [{ file: TOKEN_ACCESS, find: 'case "end-poll":', replace: 'case "end-poll": case "commands":' }],
  },
  {
    name: "token-keeps-session",
    rule: "A token can't keep a session open.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [{ file: TOKEN_ACCESS, find: 'case "end-poll":', replace: 'case "end-poll": case "keep-session":' }],
  },
  {
    name: "token-renews-lease",
    rule: "A token can't renew a lease.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "log-protected"],
    edits: [{ file: TOKEN_ACCESS, find: 'case "end-poll":', replace: 'case "end-poll": case "renew-lease":' }],
  },
  {
    name: "token-publishes",
    rule: "A token can't publish.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [{ file: TOKEN_ACCESS, find: 'case "unsubscribe":', replace: 'case "unsubscribe": case "publish":' }],
  },
  {
    name: "user-can-run-actors",
    rule: "A token can't subscribe to the calls of actors.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [
      { file: TOKEN_ACCESS, find: 'case "unsubscribe":', replace: 'case "unsubscribe": case "subscribe-calls":' },
    ],
  },
  {
    name: "token-queries-machines",
    rule: "A token can't read locks, queues or other machines.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [
      {
        file: TOKEN_ACCESS,
        find: "!== ACTORS) return NOT_FOR_TOKENS",
        replace: '!== ACTORS) return findMissingName(token, "readKey", key)',
      },
    ],
  },
  {
    name: "token-loads-actor",
    rule: "A token can't read the saved state of an actor.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      { file: TOKEN_ACCESS, find: 'name === "generation"', replace: '(name === "generation" || name === "load")' },
    ],
  },
  {
    name: "last-query-decides",
    rule: "A token must allow every query in a message.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [{ file: TOKEN_ACCESS, find: "denial ?? findQueryDenial", replace: "findQueryDenial" }],
  },
  {
    name: "watch-unchecked",
    rule: "A token must allow the query of a watch.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [{ file: TOKEN_ACCESS, find: "findQueryDenial(message.query, token)", replace: "null" }],
  },
  {
    name: "name-allows-longer-names",
    rule: "A name in `allow` is exact, unless it ends with a slash.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [{ file: TOKEN_ACCESS, find: "allowed === name ||", replace: "name.startsWith(allowed) ||" }],
  },
  {
    name: "key-allows-prefix",
    rule: "Listing and watching need a name in `allow` that ends with a slash.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [{ file: TOKEN_ACCESS, find: "=> coversPrefix(allowed, key)", replace: "=> key.startsWith(allowed)" }],
  },
  {
    name: "key-allows-topic",
    rule: "A token can subscribe only to the names in `allow.topics`.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [{ file: TOKEN_ACCESS, find: '"subscribeToTopic", topic', replace: '"readKey", topic' }],
  },
  {
    name: "caller-gets-broadcasts",
    rule: "A token that can only call an actor gets none of its broadcasts.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [{ file: TOKEN_ACCESS, find: '"subscribeToActor", topic', replace: '"callActor", topic' }],
  },
  {
    name: "subscriber-calls-actor",
    rule: "A token that can only subscribe to an actor can't call it.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: TOKEN_ACCESS,
        find: '"callActor", topic)',
        replace: '"callActor", topic) && findMissingName(token, "subscribeToActor", topic)',
      },
    ],
  },
  {
    name: "proto-key-accepted",
    rule: "No method gets the key `__proto__` from a token.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "platform/codec/value-codec.ts",
        find: 'key === "__proto__" || (key === "prototype"',
        replace: '(key === "prototype"',
      },
    ],
  },
  {
    name: "prototype-key-accepted",
    rule: "No method gets the keys `constructor.prototype` from a token.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "platform/codec/value-codec.ts",
        find: "rejectPrototypeKeys(item, key);",
        replace: "rejectPrototypeKeys(item);",
      },
    ],
  },
  {
    name: "user-takes-room-of-all",
    rule: "One subject gets only a part of what all tokens can use.",
    ...ADVERSARY,
    caughtBy: ["floods-contained"],
    edits: [
      {
        file: "platform/security/token-limits.ts",
        find: "(this.#used.get(subject) ?? 0) < factor * this.#max.subject && ",
        replace: "",
      },
    ],
  },
  {
    name: "tokens-take-all-connections",
    rule: "All tokens together leave connections for the program.",
    ...ADVERSARY,
    caughtBy: ["floods-contained"],
    edits: [
      {
        file: "platform/security/token-limits.ts",
        find: "partOf(maxConnections, 100)",
        replace: "({ ...partOf(maxConnections, 100), all: Infinity })",
      },
    ],
  },
  {
    name: "tokens-take-all-watches",
    rule: "All tokens together leave watches for the program.",
    ...ADVERSARY,
    caughtBy: ["floods-contained"],
    edits: [
      {
        file: "platform/security/token-limits.ts",
        find: "partOf(maxWatches, 500)",
        replace: "({ ...partOf(maxWatches, 500), all: Infinity })",
      },
    ],
  },
  {
    name: "principal-from-client",
    rule: "Only the leader appends a principal to a batch.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "transport/protocol/entry.ts",
        find: "if (data.principal !== undefined) throw",
        replace: "if (false) throw",
      },
      {
        file: "transport/protocol/entry.ts",
        find: "{ principal: readPrincipal(reader) };\n  reader.end();",
        replace: "{ principal: readPrincipal(reader) };",
      },
    ],
  },
  {
    name: "revoked-secret-keeps-leases",
    rule: "Revoking a secret ends its leases.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: "this.#leases.endAllOf(decoded.id, this.#runner.fire)",
        replace: "true",
      },
    ],
  },
  {
    name: "command-after-revocation",
    rule: "A command that follows the revocation of its secret in the log is not applied.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [{ file: "machine/replicated-state.ts", find: "!isRevoked && ", replace: "" }],
  },
  {
    name: "caller-from-call",
    rule: "A method gets the `caller` that the leader has verified.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "features/actors/executor/remote-calls.ts",
        find: "callSchema = v.object({",
        replace: "callSchema = v.object({\n  caller: v.optional(v.string()),",
      },
      {
        file: "features/actors/executor/executor.ts",
        find: "{ ...message, name, caller, user, secretIds, receivedAtMs,",
        replace: "{ caller, ...message, name, user, secretIds, receivedAtMs,",
      },
    ],
  },
  {
    name: "conversations-shared-by-users",
    rule: "Each user has conversations of its own, so it can't get the saved results of others.",
    ...ADVERSARY,
    caughtBy: ["secrets-kept"],
    edits: [
      {
        file: "features/actors/executor/remote-calls.ts",
        find: "{ ...call, conversation, root",
        replace: "{ ...call, root",
      },
    ],
  },
  {
    name: "user-call-runs-again",
    rule: "All attempts of a caller with a token have one conversation, so that its call takes effect once.",
    profile: "faulty",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/executor/remote-calls.ts",
        find: "{ ...call, conversation, root",
        replace: "{ ...call, conversation: conversation + call.attempt, root",
      },
    ],
  },
  {
    name: "call-repeated-as-other-user",
    rule: "A call that might have run is not repeated after a new token has made its caller another user.",
    profile: "faulty",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [{ file: "features/actors/caller/calls.ts", find: "isChange && sent > 0", replace: "false" }],
  },
  {
    name: "chain-of-user-trusted",
    rule: "A caller with a token can't pose as an actor, which may call private methods.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "features/actors/executor/remote-calls.ts",
        find: "place, chain: [], timer: null",
        replace: "place, timer: null",
      },
    ],
  },
  {
    name: "answer-sent-to-all",
    rule: "The leader sends the answer of an actor to its caller alone.",
    ...ADVERSARY,
    caughtBy: ["secrets-kept"],
    edits: [
      {
        file: "server/requests/topics.ts",
        find: "        const caller = this.#byAddress.get(name);\n",
        replace:
          '        const caller = this.#byAddress.get(name);\n        for (const other of this.#byAddress.values()) {\n          if (other !== caller) this.#send(other, encode("answer", ANSWERS, "", value));\n        }\n',
      },
    ],
  },
  {
    name: "internal-error-sent",
    rule: "A caller with a token gets no internal error texts.",
    ...ADVERSARY,
    caughtBy: ["secrets-kept"],
    edits: [
      {
        file: "features/actors/executor/remote-calls.ts",
        find: "return withoutInternals(answer, call);",
        replace: "return answer;",
      },
    ],
  },
  {
    name: "longest-delay-fails",
    rule: "A timer accepts every delay that the arguments of a command allow.",
    ...ADVERSARY,
    caughtBy: ["no-unexpected-error"],
    edits: [{ file: "machine/deadlines.ts", find: "delayMs <= Number.MAX_SAFE_INTEGER", replace: "delayMs < 2 ** 52" }],
  },
  {
    name: "snapshot-without-lease-holders",
    rule: "Snapshots contain the secrets that hold leases.",
    ...RESTARTS,
    profile: "adversarial",
    edits: [{ file: "machine/leases.ts", find: "this.#holders.clone()", replace: "emptyTree()" }],
  },
  {
    name: "snapshot-without-principals",
    rule: "Snapshots contain the secrets that have opened sessions.",
    ...RESTARTS,
    edits: [
      {
        file: "machine/state-snapshot.ts",
        find: "newSession(0, reader.shortText(), readPrincipal(reader))",
        replace: "newSession(0, reader.shortText(), { ...readPrincipal(reader), secretIds: [] })",
      },
    ],
  },
];
