/** Mutants of the payloads on disk, and of the disk quota. */

import type { Mutant } from "./mutant.ts";

const BACKLOGS = { profile: "faulty", features: ["queue-backlogs"] } as const;
const DAMAGE = { ...BACKLOGS, faultKinds: ["payload-damage"] } as const;
const READ_ERRORS = { ...BACKLOGS, faultKinds: ["read-errors"] } as const;

export const PAYLOAD_MUTANTS: readonly Mutant[] = [
  {
    name: "payloads-not-flushed",
    rule: "A payload file is flushed before its snapshot gets its final name.",
    ...BACKLOGS,
    caughtBy: ["payloads-durable"],
    edits: [{ file: "storage/payload-writer.ts", find: "await file.sync();", replace: "" }],
  },
  {
    name: "payload-folder-not-flushed",
    rule: "The name of a payload file is durable before its snapshot gets its final name.",
    ...BACKLOGS,
    caughtBy: ["payloads-durable"],
    edits: [
      {
        file: "storage/payload-writer.ts",
        find: "if (this.#moved.size > 0) await disk.syncFolder(folder);",
        replace: "",
      },
    ],
  },
  {
    name: "received-payloads-not-flushed",
    rule: "A received payload file is flushed before it gets its final name.",
    ...BACKLOGS,
    caughtBy: ["payloads-durable"],
    edits: [{ file: "storage/payload-receiver.ts", find: "await this.#file.sync();", replace: "" }],
  },
  {
    name: "received-payload-names-not-flushed",
    rule: "The names of received payload files are durable before their snapshot gets its final name.",
    ...BACKLOGS,
    caughtBy: ["payloads-durable"],
    edits: [
      {
        file: "storage/snapshot-receiver.ts",
        find: "if (payloads.files.length > 0) await",
        replace: "if (false) await",
      },
    ],
  },
  {
    name: "payloads-deleted-early",
    rule: "A payload file is deleted only after a snapshot that does not list it is durable.",
    ...BACKLOGS,
    caughtBy: ["payloads-durable"],
    edits: [
      {
        file: "storage/snapshot-store.ts",
        find: "await this.#disk.rename(draft, path);",
        replace:
          "this.payloads.use(info, []); await this.payloads.removeUnused(() => []); await this.#disk.rename(draft, path);",
      },
    ],
  },
  {
    name: "deletion-hits-new-payloads",
    rule: "A new payload file gets its name only after an earlier file with that name is deleted.",
    ...BACKLOGS,
    faultKinds: ["snapshot-crash"],
    caughtBy: ["payloads-durable"],
    edits: [{ file: "storage/payload-store.ts", find: "await this.#removing; // but", replace: "// but" }],
  },
  {
    name: "received-payloads-deleted-early",
    rule: "The payload files of a received snapshot are kept, although the replicated state has not loaded that snapshot yet.",
    ...BACKLOGS,
    faultKinds: ["isolation", "long-outage", "membership-change", "slow-disk"],
    edits: [{ file: "storage/payload-store.ts", find: "...listed, ...this.#incoming, ", replace: "...listed, " }],
  },
  {
    name: "copied-payloads-misplaced",
    rule: "A node that copies only some payloads of a file stores their new places in the received snapshot.",
    ...BACKLOGS,
    faultKinds: ["isolation", "long-outage", "kill"],
    caughtBy: ["payloads-durable"],
    edits: [{ file: "storage/payload-transfer.ts", find: "payload.offset = bytes;", replace: "" }],
  },
  {
    name: "own-payloads-not-listed",
    rule: "A received snapshot lists the node's own files with the payloads that were not copied.",
    ...BACKLOGS,
    faultKinds: ["isolation", "long-outage", "kill"],
    caughtBy: ["payloads-exact", "payloads-durable"],
    edits: [{ file: "storage/payload-transfer.ts", find: "usedFiles.add(found.home);", replace: "" }],
  },
  {
    name: "lack-of-space-not-reported",
    rule: "A node that has no free space for the leader's snapshot says how much space it needs.",
    ...BACKLOGS,
    faultKinds: ["full-disk", "long-outage", "isolation", "crash", "payload-damage"],
    caughtBy: ["convergence"],
    edits: [{ file: "server/snapshots/snapshot-fetcher.ts", find: "if (isReported)", replace: "if (true)" }],
  },
  {
    name: "covered-log-not-recovered",
    rule: "A restart keeps the entries that a snapshot covers, because another member might have missed them.",
    ...BACKLOGS,
    faultKinds: ["kill", "shutdown"],
    caughtBy: ["recovery-exact"],
    edits: [{ file: "server/recovery.ts", find: "entry.index <= this.#log.base.index", replace: "true" }],
  },
  {
    name: "session-payloads-forgotten",
    rule: "A snapshot has the payloads of the responses that sessions store, because a client might ask again.",
    ...BACKLOGS,
    faultKinds: ["kill", "shutdown", "leadership-transfer"],
    caughtBy: ["payloads-exact"],
    edits: [
      {
        file: "machine/state-snapshot.ts",
        find: 'const holes = outcome.type === "applied" ? outcome.holes : undefined;',
        replace: "const holes = undefined;",
      },
    ],
  },
  {
    name: "session-payload-not-kept",
    rule: "A payload that only a session holds stays readable when its file is replaced.",
    ...BACKLOGS,
    faultKinds: ["clock-jump"],
    caughtBy: ["payloads-exact"],
    // The snapshot moves a copy of the handle. The handle itself follows only while a job has it too.
    edits: [
      {
        file: "machine/state-snapshot.ts",
        find: "writer.count(bytesAfter);\n    payloads.push(payload);",
        replace: "writer.count(bytesAfter);\n    payloads.push(Object.create(payload));",
      },
    ],
  },
  {
    name: "payload-not-checked",
    rule: "A payload is checked against its checksum whenever it is read.",
    ...DAMAGE,
    caughtBy: ["payloads-exact", "payloads-durable"],
    edits: [
      { file: "storage/payload-reader.ts", find: "if (isContentOf(one.payload, content))", replace: "if (true)" },
    ],
  },
  {
    name: "payload-lost-without-asking",
    rule: "A damaged payload counts as lost only when every other member has said that it has no copy.",
    ...DAMAGE,
    caughtBy: ["payloads-exact"],
    edits: [{ file: "server/payloads/responses.ts", find: "this.#repair.isLost(payload)", replace: "true" }],
  },
  {
    name: "read-error-is-damage",
    rule: "Only wrong or missing bytes prove that a payload is damaged.",
    ...READ_ERRORS,
    caughtBy: ["payloads-exact", "payloads-durable"],
    edits: [{ file: "storage/payload-reader.ts", find: 'one.content = "unreadable";', replace: "one.content = null;" }],
  },
  {
    name: "unreadable-payload-lost",
    rule: "A single node does not report a payload as lost because it can't read it.",
    ...BACKLOGS,
    caughtBy: ["payloads-exact"],
    edits: [{ file: "server/payloads/responses.ts", find: "content === null && ", replace: "" }],
  },
  {
    name: "unreadable-payload-dropped",
    rule: "A payload that a snapshot can't read stays in its file.",
    ...READ_ERRORS,
    caughtBy: ["payloads-durable"],
    edits: [
      {
        file: "storage/payload-writer.ts",
        find: "this.#unmoved.set(payload, String(homes[i]))",
        replace: "this.#missing.add(payload)",
      },
    ],
  },
  {
    name: "unreadable-copy-denied",
    rule: "A member that can't read its copy of a payload has not said that it has none.",
    ...DAMAGE,
    caughtBy: ["payloads-exact"],
    edits: [{ file: "server/payloads/repair.ts", find: "unreadable.has(payload.id) || ", replace: "" }],
  },
  {
    name: "unreadable-data-fails-job",
    rule: "A worker gives a job back whose data can't be read now.",
    ...READ_ERRORS,
    caughtBy: ["payloads-exact"],
    edits: [{ file: "features/queue/worker/take.ts", find: "job.damage?.isLost === false", replace: "false" }],
  },
  {
    name: "unreadable-result-costs-attempt",
    rule: "A parent loses no attempt because the result of its child can't be read now.",
    ...READ_ERRORS,
    caughtBy: ["payloads-exact", "no-unexpected-error"],
    edits: [
      {
        file: "features/queue/worker/child-results.ts",
        find: "readWhenAvailable(environment, query, signal);",
        replace: "query().catch((error) => Promise.reject(error.details?.delayMs ? new Error(String(error)) : error));",
      },
    ],
  },
  {
    name: "read-error-stops-node",
    rule: "A node repeats a failed read of its log or of a snapshot.",
    ...READ_ERRORS,
    faultKinds: ["read-errors", "kill"],
    caughtBy: ["no-unexpected-error"],
    edits: [{ file: "base/async/retry-read.ts", find: "!isDeviceError(error)", replace: "true" }],
  },
  {
    name: "missing-payloads-spread",
    rule: "A snapshot that lacks a payload does not replace the copy of its receiver.",
    ...DAMAGE,
    faultKinds: ["payload-damage", "isolation", "kill"],
    rare:
      "the last intact copy has to be on a member that needs a snapshot; none of 25 runs detected it. " +
      "`test/server/payloads.test.ts` does",
    caughtBy: ["payloads-exact"],
    edits: [
      {
        file: "server/snapshots/snapshots.ts",
        find: "if (offset === 0) this.#checkMissingPayloads(index);",
        replace: "",
      },
    ],
  },
  {
    name: "payload-files-never-deleted",
    rule: "Payload files that no snapshot lists are deleted.",
    ...BACKLOGS,
    caughtBy: ["payloads-bounded"],
    edits: [
      {
        file: "storage/payload-store.ts",
        find: "for (const name of unused) await removeIfExists(this.#disk, this.#pathOf(name));",
        replace: "",
      },
    ],
  },
  {
    name: "dead-payloads-stay",
    rule: "A node writes a snapshot when that frees disk space, so that space comes back after a drain.",
    ...BACKLOGS,
    caughtBy: ["payloads-bounded"],
    edits: [{ file: "server/snapshots/snapshot-rule.ts", find: "return gainBytes >=", replace: "return 0 >=" }],
  },
  {
    name: "unwritten-payloads-unbounded",
    rule: "A node stops applying entries while it has too many payloads that no snapshot has written.",
    ...BACKLOGS,
    faultKinds: ["slow-disk", "kill"],
    caughtBy: ["payloads-bounded"],
    edits: [
      {
        file: "server/snapshots/snapshot-rule.ts",
        find: "return this.#unwrittenBytes < Steps.pause",
        replace: "return 0 < Steps.pause",
      },
    ],
  },
  {
    name: "no-disk-quota",
    rule: "The disk quota rejects jobs before a disk is full.",
    ...BACKLOGS,
    caughtBy: ["payloads-bounded"],
    edits: [{ file: "machine/quota.ts", find: "claim.canHavePayloads !== true", replace: "true" }],
  },
  {
    name: "disk-quota-stops-workers",
    rule: "Workers can take and complete jobs although the disk quota is used up.",
    ...BACKLOGS,
    faultKinds: ["kill"],
    caughtBy: ["payloads-bounded"],
    edits: [{ file: "machine/quota.ts", find: '(kind === "accepted" ? 0 : growth)', replace: "growth" }],
  },
];
