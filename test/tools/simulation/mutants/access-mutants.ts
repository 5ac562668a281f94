/** Mutants of the rights and the shares of limited secrets. */

import type { Mutant } from "./mutant.ts";

const ADVERSARY = { profile: "calm", features: ["adversary"] } as const;
/** Replicas have to read snapshots. */
const RESTARTS = {
  ...ADVERSARY,
  profile: "faulty",
  faultKinds: ["kill"],
  caughtBy: ["snapshot-exact", "divergence-detection", "state-machine-safety"],
} as const;

export const ACCESS_MUTANTS: readonly Mutant[] = [
  {
    name: "name-allows-longer-names",
    rule: "A name in `allow` is exact, unless it ends with a slash.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [
      {
        file: "platform/security/rights.ts",
        find: "if (isPrefix(pattern) && name.startsWith(pattern))",
        replace: "if (name.startsWith(pattern))",
      },
    ],
  },
  {
    name: "verb-ignored",
    rule: "A secret allows a name only for the verbs that it has for it.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [
      {
        file: "platform/security/rights.ts",
        find: "verbs.length === 0 || verbs.includes(verb)",
        replace: "true",
      },
    ],
  },
  {
    name: "undeclared-call-trusts-key",
    rule: "A command or query that declares no access needs the whole machine.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [
      {
        file: "machine/typed/access.ts",
        find: "access[declared] : undefined;",
        replace: 'access[declared] : "write";',
      },
    ],
  },
  {
    name: "derived-secret-widens",
    rule: "A derived secret allows no more than the secrets from which it is derived.",
    ...ADVERSARY,
    caughtBy: ["access-limited", "secrets-kept"],
    edits: [
      {
        file: "platform/security/rights.ts",
        find: "grants.every((grant) => allows(grant, scope))",
        replace: "grants.some((grant) => allows(grant, scope))",
      },
    ],
  },
  {
    name: "forged-subject-accepted",
    rule: "A node rejects a secret that names a subject which its parent does not allow.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "platform/security/secret-authenticator.ts",
        find: "const forged = findForgedSubject(grants);",
        replace: "const forged = null;",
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
        find: "if (payload.principal !== undefined) throw",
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
        file: "machine/replica.ts",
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
    edits: [{ file: "machine/replica.ts", find: "!isRevoked && ", replace: "" }],
  },
  {
    name: "caller-from-call",
    rule: "A method gets the `caller` that the leader has verified.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "features/actors/remote-calls.ts",
        find: "v.object({",
        replace: "v.object({\n  caller: v.optional(v.string()),",
      },
      {
        file: "features/actors/host.ts",
        find: "{ ...message, name, caller, account, secretIds, receivedAtMs }",
        replace: "{ caller, ...message, name, account, secretIds, receivedAtMs }",
      },
    ],
  },
  {
    name: "lanes-shared-by-accounts",
    rule: "Each account has lanes of its own, so it can't get the saved results of others.",
    ...ADVERSARY,
    caughtBy: ["secrets-kept"],
    edits: [
      {
        file: "features/actors/remote-calls.ts",
        find: "{ ...call, lane, root, place, chain: [],",
        replace: "{ ...call, root, place, chain: [],",
      },
    ],
  },
  {
    name: "limited-call-runs-again",
    rule: "All attempts of a caller with a limited secret have one lane, so that its call takes effect once.",
    profile: "faulty",
    features: ["actors"],
    caughtBy: ["actors-exact"],
    edits: [
      {
        file: "features/actors/remote-calls.ts",
        find: "{ ...call, lane, root",
        replace: "{ ...call, lane: lane + call.attempt, root",
      },
    ],
  },
  {
    name: "chain-of-user-trusted",
    rule: "A caller with a limited secret can't pose as an actor, which may call private methods.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "features/actors/remote-calls.ts",
        find: "place, chain: [], timer: null,",
        replace: "place, timer: null,",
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
    name: "user-can-host",
    rule: "Only a secret with the verb `host` gets the calls of actors.",
    ...ADVERSARY,
    caughtBy: ["secrets-kept"],
    edits: [
      {
        file: "transport/protocol/topics.ts",
        find: '"subscribe-calls": { right: "write", scope: [ACTORS, HOSTING] },',
        replace: '"subscribe-calls": { right: "write" },',
      },
    ],
  },
  {
    name: "list-ignores-prefix",
    rule: "A list of actors has only those with the prefix that the secret allows.",
    ...ADVERSARY,
    caughtBy: ["secrets-kept"],
    edits: [{ file: "features/actors/machine.ts", find: "if (!id.startsWith(prefix)) continue;", replace: "" }],
  },
  {
    name: "internal-error-sent",
    rule: "A caller with a limited secret gets no internal error texts.",
    ...ADVERSARY,
    caughtBy: ["secrets-kept"],
    edits: [
      {
        file: "features/actors/remote-calls.ts",
        find: "return withoutInternals(answer, call);",
        replace: "return answer;",
      },
    ],
  },
  {
    name: "account-takes-all-bytes",
    rule: "An account can store only its share of the quota.",
    ...ADVERSARY,
    caughtBy: ["quota-shared"],
    edits: [
      {
        file: "machine/quota.ts",
        find: "if (account !== null && !this.#hasRoom(account, bytes, usesReserve)) {",
        replace: "if (false) {",
      },
    ],
  },
  {
    name: "users-see-lock-processes",
    rule: "Only secrets with the verb `manage` can read which process holds a lock.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [{ file: "features/lock/machine.ts", find: ".map(({ token, value }) => ({ token, value }))", replace: "" }],
  },
  {
    name: "account-takes-all-leases",
    rule: "An account can open only its share of the leases.",
    ...ADVERSARY,
    caughtBy: ["calls-answered"],
    edits: [{ file: "machine/leases.ts", find: " && this.#shares.roomOf(account, this.#maxLeases) > 0", replace: "" }],
  },
  {
    name: "user-chooses-attempts",
    rule: "The job of a limited secret gets no more attempts than its worker allows.",
    ...ADVERSARY,
    caughtBy: ["work-bounded"],
    edits: [{ file: "features/queue/attempts.ts", find: " || (isLastOfTaker && isLimited(job))", replace: "" }],
  },
  {
    name: "flow-leaves-scope",
    rule: "A flow needs the verb `write` for each of its queues, whatever its `otherKeys` say.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "features/queue/producers.ts",
        find: "needed.every((key, i) => key === otherKeys?.[i])",
        replace: "needed.length <= (otherKeys?.length ?? 0)",
      },
    ],
  },
  {
    name: "user-chooses-group",
    rule: "A limited secret needs the verb `group` to add a job to a group.",
    ...ADVERSARY,
    caughtBy: ["access-limited"],
    edits: [
      {
        file: "features/queue/machine.ts",
        find: '{ verb: "group", name: key.replace(SEPARATOR, "/") }',
        replace: '{ verb: "write", name: nameOf(key) }',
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
    name: "snapshot-without-charges",
    rule: "Snapshots contain the stored bytes of each account.",
    ...RESTARTS,
    edits: [{ file: "machine/replica.ts", find: "      this.#charges = charges;\n", replace: "" }],
  },
  {
    name: "snapshot-without-lease-holders",
    rule: "Snapshots contain the secrets that hold leases.",
    ...RESTARTS,
    edits: [{ file: "machine/leases.ts", find: "this.#holders.clone()", replace: "emptyTree()" }],
  },
  {
    name: "snapshot-without-principals",
    rule: "Snapshots contain the secrets that have opened sessions.",
    ...RESTARTS,
    edits: [
      {
        file: "machine/replica-snapshot.ts",
        find: "newSession(0, reader.shortText(), readPrincipal(reader))",
        replace: "newSession(0, reader.shortText(), { ...readPrincipal(reader), account: null, secretIds: [] })",
      },
    ],
  },
];
