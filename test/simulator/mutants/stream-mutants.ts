/** Mutants of the streams of jobs. */

import type { Mutant } from "./mutant.ts";

const STREAMS = { profile: "calm", features: ["queue-streams"], caughtBy: ["streams-exact"] } as const;

export const STREAM_MUTANTS: readonly Mutant[] = [
  {
    name: "stream-repeats-packed-chunks",
    rule: "A reader whose cursor is within a pack gets only the later chunks of that pack.",
    ...STREAMS,
    edits: [
      {
        file: "features/queue/caller/stream-reader.ts",
        find: "packed.filter(({ position }) => position > after)",
        replace: "packed",
      },
    ],
  },
  {
    name: "stream-without-reset",
    rule: "The first chunk of each call of `job.stream` is a reset.",
    ...STREAMS,
    edits: [{ file: "features/queue/worker/stream-writer.ts", find: "hasSent: false", replace: "hasSent: true" }],
  },
  {
    name: "stream-without-hint",
    rule: "A chunk wakes the readers of its job.",
    ...STREAMS,
    caughtBy: ["resources-released"],
    edits: [{ file: "features/queue/machine/streams.ts", find: "context.hint(queue.name);", replace: "" }],
  },
  {
    name: "removed-job-loses-streams",
    rule: "A job that is removed at its end keeps its streams for a minute.",
    ...STREAMS,
    edits: [
      {
        file: "features/queue/machine/history.ts",
        find: "log: undefined, ...place",
        replace: "log: undefined, streams: undefined, ...place",
      },
    ],
  },
];
