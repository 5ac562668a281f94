/**
 * The encoding of Raft messages. The decoder makes all checks that do not need the log, so that the algorithm receives
 * only messages that a node could have sent.
 */

import { type ByteReader, ByteWriter, decodeAll } from "../../base/codec/bytes.ts";
import {
  decodeConfiguration,
  type Entry,
  EntryKind,
  isEntryKind,
  type LogIndex,
  logIndex,
  type Message,
  type Term,
  term,
  type VoteRejection,
} from "../../raft/index.ts";
import { countOf } from "./entry.ts";
import { FIRST_RAFT_KIND } from "./node.ts";

/** The first byte of a message is its index in this list, plus `FIRST_RAFT_KIND`. */
const MESSAGE_TYPES = [
  "request-vote",
  "request-vote-response",
  "append-entries",
  "append-entries-accepted",
  "append-entries-rejected",
  "heartbeat",
  "heartbeat-response",
  "timeout-now",
  "install-snapshot",
  "read-index",
  "read-index-response",
] as const satisfies readonly Message["type"][];

const VOTE_REJECTIONS = [
  null,
  "has-leader",
  "already-voted",
  "outdated-log",
  "outdated-term",
  "election-in-progress",
] as const satisfies readonly (VoteRejection | null)[];

const Flag = { isPreVote: 1, isTransfer: 2 } as const;
const MIN_ENTRY_BYTES = 13;

export function encodeMessage(message: Message): Uint8Array {
  const extraBytes = message.type === "append-entries" ? encodedBytes(message.entries) : 0;
  const writer = new ByteWriter(48 + extraBytes)
    .u8(FIRST_RAFT_KIND + MESSAGE_TYPES.indexOf(message.type))
    .u53(message.term);
  switch (message.type) {
    case "request-vote":
      writer.u8((message.isPreVote ? Flag.isPreVote : 0) | (message.isTransfer ? Flag.isTransfer : 0));
      writer.u53(message.lastLogIndex).u53(message.lastLogTerm);
      break;
    case "request-vote-response":
      writer.u8(message.isPreVote ? Flag.isPreVote : 0).u8(VOTE_REJECTIONS.indexOf(message.rejection));
      break;
    case "append-entries":
      writer.u53(message.prevLogIndex).u53(message.prevLogTerm).u53(message.leaderCommit).u32(message.entries.length);
      for (const entry of message.entries) writer.u53(entry.term).u8(entry.kind).bytes(entry.data);
      break;
    case "append-entries-accepted":
      writer.u53(message.matchIndex);
      break;
    case "append-entries-rejected":
      writer.u53(message.prevLogIndex).u53(message.conflictTerm).u53(message.conflictIndex);
      break;
    case "heartbeat":
      writer.u53(message.round).u53(message.commitIndex);
      break;
    case "heartbeat-response":
      writer.u53(message.round);
      break;
    case "timeout-now":
      break;
    case "install-snapshot":
      writer.u53(message.lastIndex).u53(message.lastTerm);
      break;
    case "read-index":
      writer.u53(message.id);
      break;
    case "read-index-response":
      writer.u53(message.id).u53(message.index);
      break;
  }
  return writer.finish();
}

const encodedBytes = (entries: readonly Entry[]): number =>
  entries.reduce((sum, entry) => sum + MIN_ENTRY_BYTES + entry.data.byteLength, 0);

/** @throws RangeError if the bytes are not a message that a node could send */
export const decodeMessage = (bytes: Uint8Array): Message => decodeAll(bytes, read);

function read(reader: ByteReader): Message {
  const type = MESSAGE_TYPES[reader.u8() - FIRST_RAFT_KIND];
  if (type === undefined) throw new RangeError("unknown kind of Raft message");
  const messageTerm = readTerm(reader);
  switch (type) {
    case "request-vote": {
      const flags = reader.u8();
      return {
        type,
        term: messageTerm,
        isPreVote: (flags & Flag.isPreVote) !== 0,
        isTransfer: (flags & Flag.isTransfer) !== 0,
        lastLogIndex: readIndex(reader),
        lastLogTerm: readTerm(reader),
      };
    }
    case "request-vote-response": {
      const isPreVote = (reader.u8() & Flag.isPreVote) !== 0;
      const rejection = VOTE_REJECTIONS[reader.u8()];
      if (rejection === undefined) throw new RangeError("unknown reason for rejecting a vote");
      return { type, term: messageTerm, isPreVote, rejection };
    }
    case "append-entries": {
      const prevLogIndex = readIndex(reader);
      const prevLogTerm = readTerm(reader);
      const leaderCommit = readIndex(reader);
      const entries = readEntries(reader, messageTerm, prevLogIndex, prevLogTerm);
      return { type, term: messageTerm, prevLogIndex, prevLogTerm, leaderCommit, entries };
    }
    case "append-entries-accepted":
      return { type, term: messageTerm, matchIndex: readIndex(reader) };
    case "append-entries-rejected": {
      const prevLogIndex = readIndex(reader);
      const conflictTerm = readTerm(reader);
      return { type, term: messageTerm, prevLogIndex, conflictTerm, conflictIndex: readIndex(reader) };
    }
    case "heartbeat": {
      const round = reader.u53();
      return { type, term: messageTerm, round, commitIndex: readIndex(reader) };
    }
    case "heartbeat-response":
      return { type, term: messageTerm, round: reader.u53() };
    case "timeout-now":
      return { type, term: messageTerm };
    case "install-snapshot": {
      const lastIndex = readIndex(reader);
      const lastTerm = readTerm(reader);
      if (lastIndex < 1 || lastTerm > messageTerm) throw new RangeError("a snapshot has an invalid index or term");
      return { type, term: messageTerm, lastIndex, lastTerm };
    }
    case "read-index":
      return { type, term: messageTerm, id: reader.u53() };
    case "read-index-response": {
      const id = reader.u53();
      return { type, term: messageTerm, id, index: readIndex(reader) };
    }
  }
}

const readTerm = (reader: ByteReader): Term => term(reader.u53());
const readIndex = (reader: ByteReader): LogIndex => logIndex(reader.u53());

/** Terms must not decrease from entry to entry, nor exceed the sender's term. Only the first index is encoded. */
function readEntries(reader: ByteReader, senderTerm: Term, prevLogIndex: LogIndex, prevLogTerm: Term): Entry[] {
  const count = countOf(reader, MIN_ENTRY_BYTES);
  if (prevLogIndex + count > Number.MAX_SAFE_INTEGER) throw new RangeError("an index exceeds the safe integers");
  if (prevLogTerm > senderTerm) throw new RangeError("an entry's term is out of order");
  const entries: Entry[] = [];
  let previous = prevLogTerm;
  for (let i = 1; i <= count; i++) {
    const entryTerm = readTerm(reader);
    const kind = reader.u8();
    if (!isEntryKind(kind)) throw new RangeError("unknown kind of entry");
    if (entryTerm < previous || entryTerm > senderTerm) throw new RangeError("an entry's term is out of order");
    const data = reader.bytes();
    if (kind === EntryKind.configuration) decodeConfiguration(data); // The algorithm does not check it again.
    entries.push({ index: logIndex(prevLogIndex + i), term: entryTerm, kind, data });
    previous = entryTerm;
  }
  return entries;
}
