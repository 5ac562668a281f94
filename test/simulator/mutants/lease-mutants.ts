/** Mutants of leases, in the replicated state and in the client. */

import type { Mutant } from "./mutant.ts";

export const LEASE_MUTANTS: readonly Mutant[] = [
  {
    name: "lease-renewed-at-response",
    rule: "A lease is renewed from the time at which the request was sent, not from its response.",
    profile: "calm",
    features: ["locks"],
    faultKinds: ["slow-client"],
    caughtBy: ["mutual-exclusion"],
    edits: [
      {
        file: "client/lease.ts",
        find: "if (this.endReason === null) this.#extend(sentMs);",
        replace: "if (this.endReason === null) this.#extend(environment.clock.nowMs());",
      },
    ],
  },
  {
    name: "renewal-ignored",
    rule: "A renewal gives a lease its full time to live again.",
    profile: "calm",
    features: ["attachments"],
    caughtBy: ["mutual-exclusion"],
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: "for (const id of decoded.ids) this.#leases.renew(id);",
        replace: "",
      },
    ],
  },
  {
    name: "lease-restarts-with-leader",
    rule: "The lease of a dead client ends in time, however often the leader changes.",
    profile: "faulty",
    features: ["attachments"],
    caughtBy: ["lease-on-time"],
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: '      case "tick":',
        replace: '      case "tick":\n        if (decoded.readings.length > 0) this.#leases.renewAll();',
      },
      {
        file: "machine/leases.ts",
        find: "  /** Restarts the time to live, unless",
        replace:
          "  renewAll(): void {\n    for (const id of this.#leases.keysArray()) this.renew(id);\n  }\n" +
          "  /** Restarts the time to live, unless",
      },
    ],
  },
  {
    name: "late-renewal-confirmed",
    rule: "A renewal is confirmed before it is applied only if no earlier entry can have ended the lease.",
    profile: "faulty",
    features: ["attachments"],
    caughtBy: ["mutual-exclusion"],
    edits: [
      { file: "server/requests/renewals.ts", find: "if (afterMs > this.#aliveUntilMs(id)) continue;", replace: "" },
    ],
  },
  {
    name: "unknown-call-not-released",
    rule: "A release also ends what a call with an unknown outcome has attached.",
    profile: "calm",
    features: ["attachments"],
    caughtBy: ["resources-released"],
    edits: [
      {
        file: "client/lease.ts",
        find: 'isEmpty ||= !hasCode(error, "UNKNOWN_OUTCOME", "MACHINE_FAILED");',
        replace: "isEmpty = true;",
      },
    ],
  },
  {
    name: "release-ends-other-handles",
    rule: "A release ends only the attachments of its own handle.",
    profile: "calm",
    features: ["attachments"],
    caughtBy: ["mutual-exclusion"],
    edits: [
      {
        file: "machine/leases.ts",
        find: "this.#fire(id, command.handle, fire)",
        replace: "this.#fire(id, ANY_HANDLE, fire)",
      },
    ],
  },
  {
    name: "snapshot-without-attachments",
    rule: "Snapshots contain the attachments of leases.",
    profile: "adversarial",
    features: ["attachments"],
    edits: [
      {
        file: "machine/leases.ts",
        find: "this.#attached.clone());",
        replace: "emptyTree());",
      },
    ],
  },
];
