/** Mutants of snapshots and log compaction. */

import type { Mutant } from "./mutant.ts";

export const SNAPSHOT_MUTANTS: readonly Mutant[] = [
  {
    name: "snapshot-without-configuration",
    rule: "A snapshot contains the configuration (paper, section 7; thesis, 5.1).",
    profile: "faulty",
    features: ["key-value"],
    faultKinds: ["membership-change", "slow-disk"],
    caughtBy: ["snapshot-exact", "configuration-in-log"],
    edits: [
      {
        file: "server/snapshots/snapshot-writer.ts",
        find: "const configuration = getConfigurationAt(raft, index);",
        replace: "const configuration = raft.snapshot.configuration;",
      },
    ],
  },
  {
    name: "snapshot-with-later-configuration",
    rule: "A snapshot contains the configuration at its last index, not the current one (thesis, 5.1).",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["membership-change", "slow-disk"],
    caughtBy: ["snapshot-exact"],
    edits: [
      {
        file: "server/snapshots/snapshot-writer.ts",
        find: "const configuration = getConfigurationAt(raft, index);",
        replace: "const { configuration } = raft.configurations.at(-1) ?? raft.snapshot;",
      },
    ],
  },
  {
    name: "stale-snapshot-installed",
    rule: "A snapshot of entries that are already committed here is ignored (paper, Figure 13).",
    profile: "partitioned",
    rare:
      "a server has to receive by the log what a snapshot contains that it is still fetching; none of 200 runs detected " +
      "it. Tests of the core do",
    edits: [
      {
        file: "raft/snapshots.ts",
        find: "if (lastIndex > raft.commitIndex) {",
        replace: "if (lastIndex > raft.snapshot.index) {",
      },
      {
        file: "raft/snapshots.ts",
        find: "  if (index > raft.commitIndex) {\n    const isInLog = raft.log.termAt(index) === term;",
        replace:
          "  if (index > raft.snapshot.index) {\n    const isInLog = raft.log.termAt(index) === term && index > raft.commitIndex;",
      },
      {
        file: "server/snapshots/snapshot-fetcher.ts",
        find: "source.snapshot.index <= raft.commitIndex",
        replace: "source.snapshot.index <= raft.snapshot.index",
      },
    ],
  },
  {
    name: "conflicting-log-kept",
    rule: "A log that does not contain the last entry of a received snapshot is discarded (paper, Figure 13, step 7).",
    profile: "partitioned",
    features: ["key-value"],
    faultKinds: ["stale-leader", "isolation"],
    edits: [
      {
        file: "raft/snapshots.ts",
        find: "const isInLog = raft.log.termAt(index) === term;",
        replace: "const isInLog = raft.log.termAt(index) !== null;",
      },
    ],
  },
  {
    name: "snapshot-without-sessions",
    rule: "Snapshots contain the sessions (thesis, 6.3).",
    profile: "adversarial",
    edits: [
      {
        file: "machine/replicated-state.ts",
        find: "new ClientSessions(sessions);",
        replace: "new ClientSessions();",
      },
    ],
  },
  {
    name: "snapshot-not-flushed",
    rule: "A snapshot is flushed before it gets its final name.",
    profile: "adversarial",
    edits: [
      {
        file: "storage/snapshot-file.ts",
        find: "await file.sync();",
        replace: "",
      },
    ],
  },
  {
    name: "snapshot-folder-not-flushed",
    rule: "A snapshot is used only after its folder was flushed.",
    profile: "adversarial",
    redundant:
      "nothing depends on the snapshot until the log is compacted, and before that the folder is flushed after the deletion " +
      "of older snapshots",
    edits: [
      {
        file: "storage/snapshot-store.ts",
        find: "this.#unflushed.push(info);\n        await this.#disk.syncFolder(this.#folder);",
        replace: "this.#unflushed.push(info);",
      },
    ],
  },
  {
    name: "received-folder-not-flushed",
    rule: "A received snapshot is used only after its folder was flushed.",
    profile: "adversarial",
    edits: [
      {
        file: "storage/snapshot-receiver.ts",
        find: "onRenamed(info);\n      await disk.syncFolder(paths.folder);",
        replace: "onRenamed(info);",
      },
    ],
  },
  {
    name: "compacted-before-snapshot",
    rule: "Entries are deleted only after a snapshot of them is durable (paper, section 7).",
    profile: "faulty",
    caughtBy: ["compaction-safety", "no-unexpected-error"],
    edits: [
      {
        file: "server/snapshots/snapshot-writer.ts",
        find: "const info = await store.write({",
        replace: "await this.#context.wal.compact(index);\n      const info = await store.write({",
      },
    ],
  },
  {
    name: "base-term-wrong",
    rule: "The term of the last deleted entry is kept, to match it with the next entries (paper, 5.3 and section 7).",
    profile: "faulty",
    features: ["key-value"],
    faultKinds: ["leadership-transfer", "kill", "isolation"],
    caughtBy: ["log-matching"],
    edits: [
      {
        file: "raft/log.ts",
        find: "this.#base = { index, term };",
        replace: "this.#base = { index, term: this.lastTerm };",
      },
    ],
  },
  {
    name: "damaged-chunk-taken",
    rule: "A snapshot whose checksums do not match is neither restored nor sent.",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["disk-corruption", "bit-rot"],
    edits: [
      {
        file: "storage/snapshot-format.ts",
        find: 'if (crc32(content, crc32(fields, salt)) !== crc) return { type: "damaged" };',
        replace: "",
      },
    ],
  },
  {
    name: "log-reset-not-written",
    rule: "A log that restarts after a received snapshot records this before the next entry (paper, Figure 13, step 7).",
    profile: "partitioned",
    edits: [
      {
        file: "server/node.ts",
        find: "wal.append({ reset, entries, state: hardState })",
        replace:
          "wal.append({ reset: reset !== null && entries.length > 0 && entries[0]?.index === 1 ? reset : null, entries, state: hardState })",
      },
    ],
  },
  {
    name: "covered-log-kept",
    rule: "The log that a received snapshot covers is deleted.",
    profile: "calm",
    caughtBy: ["disk-bounded"],
    edits: [
      {
        file: "server/snapshots/snapshot-writer.ts",
        find: "await wal.compact(through);",
        replace: "await Promise.resolve(through);",
      },
    ],
  },
  {
    name: "full-disk-taken-for-written",
    rule: "A write that fails on a full disk is not reported as durable.",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["full-disk", "kill"],
    edits: [
      {
        file: "storage/wal.ts",
        find: "        this.#reservedTo = Math.min(this.#reservedTo, offset);\n      }\n      throwDiskFull(error);",
        replace: "      }\n      if (!isNoSpaceError(error)) throw error;",
      },
    ],
  },
];
