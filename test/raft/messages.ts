/** Functions that create Raft messages, and functions that find messages among those sent. */

import * as assert from "uvu/assert";
import {
  type AppendEntries,
  type AppendEntriesAccepted,
  type AppendEntriesRejected,
  type Entry,
  EntryKind,
  type Heartbeat,
  type HeartbeatResponse,
  type InstallSnapshot,
  logIndex,
  type Message,
  type NodeId,
  type OutgoingMessage,
  type ReadIndex,
  type ReadIndexResponse,
  type RequestVote,
  type RequestVoteResponse,
  type TimeoutNow,
  term,
  type VoteRejection,
} from "../../src/raft/index.ts";

/** Returns the first element, and throws if there is none. */
export function first<T>(list: readonly T[]): T {
  const [element] = list;
  if (element === undefined) throw new Error("the list is empty");
  return element;
}

/** Returns the only message that was sent, and fails if there are none or several. */
export function single(sent: readonly OutgoingMessage[]): Message {
  assert.is(sent.length, 1, `expected one message, got ${JSON.stringify(sent)}`);
  return first(sent).message;
}

type MessageOf<Type extends Message["type"]> = Extract<Message, { type: Type }>;

/** Returns the messages of one type, to all servers or only to `to`. */
export function ofType<Type extends Message["type"]>(
  sent: readonly OutgoingMessage[],
  type: Type,
  to?: NodeId,
): MessageOf<Type>[] {
  return sent
    .filter((outgoing) => to === undefined || outgoing.to === to)
    .map(({ message }) => message)
    .filter((message): message is MessageOf<Type> => message.type === type);
}

/** Returns the servers to which a message of this type was sent. */
export const recipientsOf = (sent: readonly OutgoingMessage[], type: Message["type"]): NodeId[] =>
  sent.filter(({ message }) => message.type === type).map(({ to }) => to);

/** Returns entries with these terms, the first one at index `from`. */
export const entriesOf = (terms: readonly number[], from = 1): Entry[] =>
  terms.map((value, i) => ({
    index: logIndex(from + i),
    term: term(value),
    kind: EntryKind.command,
    data: new TextEncoder().encode(`entry ${from + i} of term ${value}`),
  }));

export const textOf = (entry: Entry): string => new TextDecoder().decode(entry.data);

export function requestVote(fields: {
  readonly term: number;
  readonly last: readonly [index: number, term: number];
  readonly isPreVote?: boolean;
  readonly isTransfer?: boolean;
}): RequestVote {
  const { isPreVote = false, isTransfer = false } = fields;
  const [lastLogIndex, lastLogTerm] = [logIndex(fields.last[0]), term(fields.last[1])];
  return { type: "request-vote", term: term(fields.term), isPreVote, isTransfer, lastLogIndex, lastLogTerm };
}

export function requestVoteResponse(fields: {
  readonly term: number;
  readonly isPreVote?: boolean;
  readonly rejection?: VoteRejection | null;
}): RequestVoteResponse {
  const { isPreVote = false, rejection = null } = fields;
  return { type: "request-vote-response", term: term(fields.term), isPreVote, rejection };
}

export function appendEntries(fields: {
  readonly term: number;
  readonly prev: readonly [index: number, term: number];
  /** The terms of the entries, which follow `prev`. */
  readonly entries?: readonly number[];
  readonly commit?: number;
}): AppendEntries {
  const [index, prevTerm] = fields.prev;
  return {
    type: "append-entries",
    term: term(fields.term),
    prevLogIndex: logIndex(index),
    prevLogTerm: term(prevTerm),
    leaderCommit: logIndex(fields.commit ?? 0),
    entries: entriesOf(fields.entries ?? [], index + 1),
  };
}

export const appendEntriesAccepted = (termValue: number, matchIndex: number): AppendEntriesAccepted => ({
  type: "append-entries-accepted",
  term: term(termValue),
  matchIndex: logIndex(matchIndex),
});

export const appendEntriesRejected = (
  termValue: number,
  prevLogIndex: number,
  conflictIndex: number,
  conflictTerm = 0,
): AppendEntriesRejected => ({
  type: "append-entries-rejected",
  term: term(termValue),
  prevLogIndex: logIndex(prevLogIndex),
  conflictTerm: term(conflictTerm),
  conflictIndex: logIndex(conflictIndex),
});

export const heartbeat = (termValue: number, round = 1, commitIndex = 0): Heartbeat => ({
  type: "heartbeat",
  term: term(termValue),
  round,
  commitIndex: logIndex(commitIndex),
});

export const heartbeatResponse = (termValue: number, round: number): HeartbeatResponse => ({
  type: "heartbeat-response",
  term: term(termValue),
  round,
});

export const timeoutNow = (termValue: number): TimeoutNow => ({ type: "timeout-now", term: term(termValue) });

export const installSnapshot = (termValue: number, last: readonly [index: number, term: number]): InstallSnapshot => ({
  type: "install-snapshot",
  term: term(termValue),
  lastIndex: logIndex(last[0]),
  lastTerm: term(last[1]),
});

export const readIndex = (termValue: number, id: number): ReadIndex => ({
  type: "read-index",
  term: term(termValue),
  id,
});

export const readIndexResponse = (termValue: number, id: number, index: number): ReadIndexResponse => ({
  type: "read-index-response",
  term: term(termValue),
  id,
  index: logIndex(index),
});
