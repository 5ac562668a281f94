/** Mutants of the log and the identity on disk. */

import type { Mutant } from "./mutant.ts";
import { RESEND } from "./replication-mutants.ts";

export const STORAGE_MUTANTS: readonly Mutant[] = [
  {
    name: "frame-not-flushed",
    rule: "A write is reported as durable only after a flush (paper, Figure 2, persistent state).",
    profile: "adversarial",
    edits: [
      {
        file: "storage/wal.ts",
        find: "await file.sync(path);\n    index.beginFrame(end);",
        replace: "index.beginFrame(end);",
      },
    ],
  },
  {
    name: "flush-tried-again",
    rule: "After a failed flush, a later one does not make the same data durable.",
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["disk-error"],
    edits: [
      {
        file: "storage/wal.ts",
        find: "await file.sync(path);\n    index.beginFrame(end);",
        replace: "await file.sync().catch(() => file.sync());\n    index.beginFrame(end);",
      },
    ],
  },
  {
    name: "torn-tail-taken",
    rule: "A frame whose checksum does not match is not replayed.",
    caughtBy: ["corruption-detected", "no-unexpected-error", "state-machine-safety", "log-matching"],
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["crash", "power-loss", "slow-disk", "disk-corruption"],
    edits: [
      {
        file: "storage/wal-format.ts",
        find: "if (body.byteLength < header.length || crc32(body, salt) !== header.crc) return null;",
        replace: "if (body.byteLength < header.length) return null;",
      },
    ],
  },
  {
    name: "segment-folder-not-flushed",
    rule: "A new segment is used only after its folder was flushed.",
    profile: "adversarial",
    faultKinds: ["crash", "power-loss"],
    edits: [
      {
        file: "storage/wal.ts",
        find: "await disk.syncFolder(folder);\n    const previous = this.#file;",
        replace: "const previous = this.#file;",
      },
      // Storing the number of a segment flushes the folder too.
      { file: "storage/wal.ts", find: "< index.newestSegment) await", replace: "=== 0) await" },
    ],
  },
  {
    name: "lost-segment-ignored",
    rule: "A node that lacks its newest segment does not start.",
    caughtBy: ["corruption-detected"],
    profile: "adversarial",
    features: ["key-value"],
    faultKinds: ["disk-corruption"],
    edits: [{ file: "storage/wal-recovery.ts", find: "(numbers.at(-1) ?? 0) < recorded", replace: "false" }],
  },
  {
    name: "small-file-folder-not-flushed",
    rule: "A renamed file is durable only after its folder was flushed.",
    profile: "partitioned",
    edits: [
      {
        file: "storage/files.ts",
        find: "await disk.rename(draft, path);\n    await disk.syncFolder(folderOf(path));",
        replace: "await disk.rename(draft, path);",
      },
    ],
  },
  {
    name: "stops-without-descriptors",
    rule: "A node waits for a free file descriptor.",
    profile: "adversarial",
    faultKinds: ["no-descriptors"],
    edits: [{ file: "storage/retrying-disk.ts", find: "isNoDescriptorError(error) && canWait()", replace: "false" }],
  },
  {
    name: "void-entries-read",
    rule: "Overwritten entries in the log's files are not read (paper, 5.3).",
    profile: "partitioned",
    faultKinds: ["stale-leader", "leadership-transfer"],
    features: ["key-value"],
    edits: [
      {
        file: "storage/wal-read.ts",
        find: "entry.index !== this.#next || entry.term !== termAt(entry.index)) return;",
        replace: "entry.index !== this.#next) return;",
      },
      RESEND,
    ],
  },
  {
    name: "start-error-without-code",
    rule: "A disk error during the start of a node is an error with a code.",
    profile: "adversarial",
    faultKinds: ["disk-error", "kill"],
    edits: [
      {
        file: "storage/wal.ts",
        find: "      throw toDiskError(error, what);\n    });",
        replace: "      throw error;\n    });",
      },
    ],
  },
];
