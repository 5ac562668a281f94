/** Mutants of sessions, retries and deadlines. */

import type { Mutant } from "./mutant.ts";

export const SESSION_MUTANTS: readonly Mutant[] = [
  {
    name: "sessions-lost-on-restart",
    rule: "Sessions are a part of the replicated state, and survive a restart (thesis, 6.3).",
    profile: "adversarial",
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: "  get sessionCount(): number {",
        replace:
          "  forget(): void {\n    this.#sessions = new ClientSessions();\n  }\n\n  get sessionCount(): number {",
      },
      {
        file: "server/run.ts",
        find: "replicated.setTracer(",
        replace: `const apply = replicated.apply.bind(replicated);
  replicated.apply = (index, data) => {
    if (index === commitIndex + 1 && commitIndex > 0) replicated.forget();
    return apply(index, data);
  };
  replicated.setTracer(`,
      },
    ],
  },
  {
    name: "retry-applied-twice",
    rule: "A command is applied once, even if its client retries it (thesis, 6.3).",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["kill", "leadership-transfer", "slow-client", "slow-disk"],
    edits: [
      {
        file: "machine/client-sessions.ts",
        find: "      if (number === session.next && resultBytes < shareBytes) {\n        session.next++;",
        replace:
          "      {\n        if (number < session.next) session.outcomes.pop();\n" +
          "        session.next = Math.max(session.next, number + 1);",
      },
    ],
  },
  {
    name: "reset-taken-for-wrong-secret",
    rule: "A connection that breaks says nothing about the secret of a client, and does not end its loops.",
    profile: "faulty",
    features: ["key-value"],
    faultKinds: ["broken-proxy"],
    edits: [
      {
        file: "client/no-leader.ts",
        find: "failure?.code === REJECTION_CODES[code]",
        replace: 'failure?.code === (code === "WRONG_SECRET" ? 1006 : REJECTION_CODES[code])',
      },
      { file: "client/no-leader.ts", find: '(code === "SECRET_EXPIRED" || !wasAccepted)', replace: "true" },
    ],
  },
  {
    name: "sent-command-reported-as-unsent",
    rule: "A client that has sent a command does not report that it had no effect (thesis, 6.3).",
    profile: "adversarial",
    rare:
      "a command has to be committed by a leader that fails, and no other leader may be found before its deadline; " +
      "a test of the client detects it",
    edits: [
      {
        file: "client/request-queue.ts",
        find: "canRecall)) this.recall(attempt, true);",
        replace: "canRecall)) this.recall(attempt, false);",
      },
    ],
  },
  {
    name: "internal-code-reaches-caller",
    rule: "A client follows the leader, and does not pass `NOT_LEADER` on to its caller.",
    profile: "faulty",
    edits: [{ file: "base/async/retry.ts", find: "NOT_LEADER: NOT_DONE_HERE,", replace: "NOT_LEADER: FINAL," }],
  },
  {
    name: "ended-request-still-sent",
    rule: "A request is not sent after its call has ended.",
    profile: "faulty",
    features: ["key-value"],
    edits: [
      {
        file: "client/request-queue.ts",
        find: "    this.queue?.remove(this);",
        replace: "    if (this.attempt !== null) this.queue?.remove(this);",
      },
      { file: "client/request-queue.ts", find: " && !request.hasEnded);", replace: ");" },
    ],
  },
  {
    name: "one-deadline-for-all",
    rule: "A call ends at its own deadline, even if others have a later one.",
    profile: "adversarial",
    caughtBy: ["deadline-kept", "calls-answered"],
    edits: [
      {
        file: "base/async/alarm.ts",
        find: "if (this.#set !== null && this.#set.atMs <= atMs) return;",
        replace: "if (this.#set !== null) return;",
      },
    ],
  },
];
