/**
 * The state and the inputs of a server as plain data, with which its steps can be repeated elsewhere. The bytes of commands are
 * left out, because the algorithm does not read them: their length is enough to repeat every decision.
 */

import type { RaftInput } from "../../src/raft/effects.ts";
import { Log, type LogContent } from "../../src/raft/log.ts";
import type { AppendEntries, Message } from "../../src/raft/messages.ts";
import type { Raft } from "../../src/raft/state.ts";
import { type Entry, EntryKind, type LogIndex, logIndex, NO_INDEX, type Term } from "../../src/raft/types.ts";

/** Consecutive entries. */
interface CapturedEntries {
  readonly firstIndex: LogIndex;
  readonly terms: Float64Array;
  readonly kinds: Uint8Array;
  /** The lengths of the entries' data. */
  readonly lengths: Uint32Array;
  /** The data of the configurations. */
  readonly configurations: readonly Uint8Array[];
}

type Captured<T extends { readonly entries: readonly Entry[] }> = Omit<T, "entries"> & {
  readonly entries: CapturedEntries;
};

export type CapturedInput =
  | Exclude<RaftInput, { readonly type: "message" | "propose" | "log-read" }>
  | {
      readonly type: "message";
      readonly from: string;
      readonly message: Exclude<Message, AppendEntries> | Captured<AppendEntries>;
    }
  | { readonly type: "propose"; readonly ticket: number; readonly data: number }
  | Captured<Extract<RaftInput, { readonly type: "log-read" }>>;

export type CapturedRaft = Omit<Raft, "log"> & { readonly log: Captured<LogContent> };

/** Returns the current state. It shares objects with `raft`: encode or copy it before the next step. */
export function captureRaft(raft: Raft): CapturedRaft {
  const { content } = raft.log;
  return { ...raft, log: { ...content, entries: captureEntries(content.entries) } };
}

/** Returns a server in a captured state. Commands have data of the same length, which contains zeros. */
export const restoreRaft = (captured: CapturedRaft): Raft => ({
  ...captured,
  log: Log.from({ ...captured.log, entries: restoreEntries(captured.log.entries) }),
});

export function captureInput(input: RaftInput): CapturedInput {
  switch (input.type) {
    case "propose":
      return { ...input, data: input.data.byteLength };
    case "log-read":
      return { ...input, entries: captureEntries(input.entries) };
    case "message": {
      const { message } = input;
      if (message.type !== "append-entries") return { ...input, message };
      return { ...input, message: { ...message, entries: captureEntries(message.entries) } };
    }
    default:
      return input;
  }
}

export function restoreInput(input: CapturedInput): RaftInput {
  switch (input.type) {
    case "propose":
      return { ...input, data: new Uint8Array(input.data) };
    case "log-read":
      return { ...input, entries: restoreEntries(input.entries) };
    case "message": {
      const { message } = input;
      if (message.type !== "append-entries") return { ...input, message };
      return { ...input, message: { ...message, entries: restoreEntries(message.entries) } };
    }
    default:
      return input;
  }
}

function captureEntries(entries: readonly Entry[]): CapturedEntries {
  const terms = new Float64Array(entries.length);
  const kinds = new Uint8Array(entries.length);
  const lengths = new Uint32Array(entries.length);
  const configurations: Uint8Array[] = [];
  entries.forEach(({ term, kind, data }, i) => {
    terms[i] = term;
    kinds[i] = kind;
    lengths[i] = data.byteLength;
    if (kind === EntryKind.configuration) configurations.push(data);
  });
  return { firstIndex: entries[0]?.index ?? NO_INDEX, terms, kinds, lengths, configurations };
}

function restoreEntries({ firstIndex, terms, kinds, lengths, configurations }: CapturedEntries): Entry[] {
  const remaining = configurations.values();
  return Array.from(lengths, (length, i) => {
    const kind = kinds[i] as EntryKind;
    const configuration = kind === EntryKind.configuration ? remaining.next().value : undefined;
    return {
      index: logIndex(firstIndex + i),
      term: terms[i] as Term,
      kind,
      data: configuration ?? new Uint8Array(length),
    };
  });
}
