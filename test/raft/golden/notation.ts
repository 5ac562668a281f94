/**
 * The text form of inputs, effects and states in golden scripts. An entry is `index:term`; a log is the list of the
 * terms of its entries. Messages can also be parsed, so that a script can send any message.
 */

import {
  type ChangeRejection,
  type Configuration,
  type ConfigurationChange,
  createConfiguration,
  decodeConfiguration,
  type Entry,
  EntryKind,
  getConfiguration,
  getLeader,
  type Member,
  type Message,
  type NodeId,
  type OutgoingMessage,
  type Persist,
  type Position,
  type RaftEvent,
  type RaftInput,
  type Snapshot,
  type SnapshotSource,
  type VoteRejection,
} from "../../../src/raft/index.ts";
import {
  appendEntries,
  appendEntriesAccepted,
  appendEntriesRejected,
  heartbeat,
  heartbeatResponse,
  installSnapshot,
  readIndex,
  readIndexResponse,
  requestVote,
  requestVoteResponse,
  textOf,
  timeoutNow,
} from "../messages.ts";
import { getDurableConfiguration, type Server, urlOf } from "../server.ts";
import { Fields, required, wholeNumber } from "./words.ts";

const textOfList = (items: readonly (string | number)[]): string => items.join(",") || "-";

const textOfPosition = ({ index, term }: Position): string => `${index}:${term}`;

const textOfEntries = (entries: readonly Entry[]): string => textOfList(entries.map(textOfPosition));

/** Returns, for example, `n1,n2,n3(learner:will-vote)`. A member without parentheses is a voter. */
export const textOfMembers = ({ members }: Configuration): string => textOfList(members.map(textOfMember));

function textOfMember({ id, role, priority, promotion, successor }: Member): string {
  const words = [
    ...(role === "voter" && priority === 0 ? [] : [role]),
    ...(promotion === null ? [] : [promotion.replaces === null ? "will-vote" : `replaces-${promotion.replaces}`]),
    ...(successor === null ? [] : ["lost-disk"]),
    ...(priority === 0 ? [] : [`priority-${priority}`]),
  ];
  return words.length === 0 ? id : `${id}(${words.join(":")})`;
}

function textOfChange(change: ConfigurationChange): string {
  switch (change.type) {
    case "add":
      return `add ${change.id}${change.votes ? "" : " as a learner"}`;
    case "replace":
      return `replace ${change.id} by ${change.by}`;
    case "give-vote":
      return `give ${change.id} a vote`;
    case "set-priority":
      return `set-priority ${change.id} ${change.priority}`;
    case "update-instance":
      return `update-instance ${change.id} to ${change.incarnation}`;
    case "remove":
    case "promote":
    case "demote":
      return `${change.type} ${change.id}`;
  }
}

export function textOfMessage(message: Message): string {
  const { type, term } = message;
  switch (type) {
    case "request-vote": {
      const { isPreVote, isTransfer, lastLogIndex, lastLogTerm } = message;
      const flag = isTransfer ? " transfer" : "";
      return `${isPreVote ? "request-pre-vote" : type} term=${term} last=${lastLogIndex}:${lastLogTerm}${flag}`;
    }
    case "request-vote-response": {
      const { isPreVote, rejection } = message;
      const result = rejection === null ? "granted" : `rejected=${rejection}`;
      return `${isPreVote ? "request-pre-vote-response" : type} term=${term} ${result}`;
    }
    case "append-entries": {
      const { prevLogIndex, prevLogTerm, leaderCommit, entries } = message;
      const sent = entries.length > 0 ? ` entries=${textOfEntries(entries)}` : "";
      return `${type} term=${term} prev=${prevLogIndex}:${prevLogTerm} commit=${leaderCommit}${sent}`;
    }
    case "append-entries-accepted":
      return `${type} term=${term} match=${message.matchIndex}`;
    case "append-entries-rejected": {
      const { prevLogIndex, conflictIndex, conflictTerm } = message;
      return `${type} term=${term} prev=${prevLogIndex} conflict=${conflictIndex}:${conflictTerm}`;
    }
    case "heartbeat":
      return `${type} term=${term} round=${message.round} commit=${message.commitIndex}`;
    case "heartbeat-response":
      return `${type} term=${term} round=${message.round}`;
    case "timeout-now":
      return `${type} term=${term}`;
    case "install-snapshot":
      return `${type} term=${term} last=${message.lastIndex}:${message.lastTerm}`;
    case "read-index":
      return `${type} term=${term} id=${message.id}`;
    case "read-index-response":
      return `${type} term=${term} id=${message.id} index=${message.index}`;
  }
}

type Pair = [index: number, term: number];

function readPair(text: string): Pair {
  const [, index, term] = /^(\d+):(\d+)$/.exec(text) ?? [];
  if (index === undefined || term === undefined) throw new Error(`"${text}" is not INDEX:TERM`);
  return [Number(index), Number(term)];
}

/** Returns the terms of entries, whose indexes must follow `prev`. */
function readEntryTerms(prev: Pair, entries: readonly string[]): number[] {
  return entries.map((text, i) => {
    const [index, term] = readPair(text);
    if (index !== prev[0] + 1 + i) throw new Error(`entry ${text} does not follow entry ${prev[0] + i}`);
    return term;
  });
}

const VOTE_REJECTIONS: Readonly<Record<VoteRejection, true>> = {
  "has-leader": true,
  "already-voted": true,
  "outdated-log": true,
  "election-in-progress": true,
  "outdated-term": true,
};
const isVoteRejection = (text: string): text is VoteRejection => Object.hasOwn(VOTE_REJECTIONS, text);

function readVoteResponse(fields: Fields, term: number, isPreVote: boolean): Message {
  const rejection = fields.text("rejected") ?? null;
  if (rejection !== null && !isVoteRejection(rejection)) throw new Error(`unknown reason "${rejection}"`);
  if (fields.flag("granted") === (rejection !== null)) throw new Error("write either granted or rejected=REASON");
  return requestVoteResponse({ term, isPreVote, rejection });
}

function readFields(name: string, fields: Fields): Message {
  const term = required(fields.number("term"), "term");
  const number = (key: string): number => required(fields.number(key), key);
  const pair = (key: string): Pair => readPair(required(fields.text(key), key));
  switch (name) {
    case "request-vote":
    case "request-pre-vote": {
      const isPreVote = name === "request-pre-vote";
      return requestVote({ term, isPreVote, last: pair("last"), isTransfer: fields.flag("transfer") });
    }
    case "request-vote-response":
    case "request-pre-vote-response":
      return readVoteResponse(fields, term, name === "request-pre-vote-response");
    case "append-entries": {
      const prev = pair("prev");
      const entries = readEntryTerms(prev, fields.list("entries") ?? []);
      return appendEntries({ term, prev, commit: number("commit"), entries });
    }
    case "append-entries-accepted":
      return appendEntriesAccepted(term, number("match"));
    case "append-entries-rejected":
      return appendEntriesRejected(term, number("prev"), ...pair("conflict"));
    case "heartbeat":
      return heartbeat(term, number("round"), number("commit"));
    case "heartbeat-response":
      return heartbeatResponse(term, number("round"));
    case "timeout-now":
      return timeoutNow(term);
    case "install-snapshot":
      return installSnapshot(term, pair("last"));
    case "read-index":
      return readIndex(term, number("id"));
    case "read-index-response":
      return readIndexResponse(term, number("id"), number("index"));
    default:
      throw new Error(`unknown message "${name}"`);
  }
}

/** Parses what `textOfMessage` returns. */
export function readMessage([name = "", ...words]: readonly string[]): Message {
  const fields = new Fields(words);
  const message = readFields(name, fields);
  fields.end();
  return message;
}

/** Parses the terms of a log: `1,1,2`, or `-` for an empty log. */
export const readTerms = (words: readonly string[]): number[] =>
  words.length === 1 && words[0] === "-" ? [] : words.map(wholeNumber);

/** @param arrow `->` if the message is sent at once, `=>` if it waits until all earlier writes are durable */
export const textOfOutgoing = ({ to, message }: OutgoingMessage, arrow: "->" | "=>"): string =>
  `${arrow} ${to} ${textOfMessage(message)}`;

export function textOfPersist({ seq, reset, hardState, entries }: Persist): string {
  const words = [
    ...(reset === null ? [] : [`reset=${textOfPosition(reset)}`]),
    ...(hardState === null
      ? []
      : [`term=${hardState.term} vote=${hardState.votedFor ?? "-"} commit=${hardState.commitIndex}`]),
    ...(entries.length === 0 ? [] : [`entries=${textOfEntries(entries)}`]),
  ];
  return `write ${seq}: ${words.join(" ")}`;
}

/** Returns the type and the fields of an event. Omits fields that are false or null, and the prefix `is`. */
export function textOfEvent(event: RaftEvent): string {
  const { type, ...fields } =
    event.type === "configuration-changed" ? { ...event, configuration: textOfMembers(event.configuration) } : event;
  const words = Object.entries<unknown>(fields).map(([name, value]) => {
    const key = name.replace(/[A-Z]/g, (capital) => `-${capital.toLowerCase()}`).replace(/^is-/, "");
    if (name === "rejection" && value === null) return " granted";
    if (value === false || value === null) return "";
    return value === true ? ` ${key}` : ` ${key}=${Array.isArray(value) ? textOfList(value) : value}`;
  });
  return type + words.join("");
}

/** Returns what the state machine has applied since the start, and the snapshot that it was restored from. */
export function textOfApplied({ id, applied, restoredFrom }: Server): string {
  const words = applied.map((entry) => {
    if (entry.kind === EntryKind.noop) return "no-op";
    if (entry.kind === EntryKind.command) return textOf(entry);
    return `members ${textOfMembers(decodeConfiguration(entry.data))}`;
  });
  const from = restoredFrom === null ? [] : [`snapshot ${textOfPosition(restoredFrom)}`];
  return `${id} applied ${[...from, ...words].join(", ") || "nothing"}`;
}

export const textOfSource = ({ from, snapshot }: SnapshotSource): string =>
  `fetch snapshot ${textOfPosition(snapshot)} from ${from}`;

export const textOfRestore = (snapshot: Snapshot): string => `restore snapshot ${textOfPosition(snapshot)}`;

export function textOfRejection(rejection: string | ChangeRejection): string {
  if (typeof rejection === "string") return rejection;
  return "id" in rejection ? `${rejection.reason} ${rejection.id}` : rejection.reason;
}

/** @param nameOf returns the name that the script gave to a request */
export function textOfInput(id: NodeId, input: RaftInput, nameOf: (ticket: number) => string): string {
  switch (input.type) {
    case "message":
      return `${id} <- ${input.from} ${textOfMessage(input.message)}`;
    case "tick":
    case "stalled":
    case "admitted":
      return `${id}: ${input.type}`;
    case "propose":
      return `${id}: propose ${nameOf(input.ticket)}`;
    case "change":
      return `${id}: change ${input.changes.map(textOfChange).join(", ")}`;
    case "read":
      return `${id}: read ${nameOf(input.ticket)}${input.canUseLease ? " under the lease" : ""}`;
    case "persisted":
      return `${id}: write ${input.seq} is durable`;
    case "applied":
      return `${id}: applied up to ${input.index}`;
    case "log-read":
      return `${id}: entries=${textOfEntries(input.entries)} read from disk for ${input.to}`;
    case "snapshot-taken":
      return `${id}: snapshot ${textOfPosition(input.snapshot)} taken`;
    case "snapshot-fetched":
      return `${id}: snapshot ${textOfPosition(input.snapshot)} fetched`;
    case "snapshot-lost":
      return `${id}: snapshot ${input.index} lost`;
    case "compact":
      return `${id}: compact up to ${input.index}`;
    case "link-up":
      return `${id}: link to ${input.peer} is up`;
    case "link-lost":
      return `${id}: link to ${input.peer} is lost`;
    case "ineligible":
      return `${id}: ineligible are ${input.ids.join(",") || "none"}`;
    case "transfer":
      return `${id}: transfer to ${input.to ?? "any voter"}`;
  }
}

/** The state of a server as in Figure 2, with the base of its log and its members. */
export interface State {
  readonly role: string;
  readonly term: string;
  readonly vote: string;
  readonly commit: string;
  readonly base: string;
  readonly log: string;
  readonly members: string;
}

export function stateOf(server: Server): State {
  const { raft, terms } = server;
  const leader = raft.role.name === "follower" ? getLeader(raft) : null;
  return {
    role: leader === null ? raft.role.name : `follower of ${leader}`,
    term: String(raft.term),
    vote: raft.votedFor ?? "-",
    commit: String(raft.commitIndex),
    base: textOfPosition(raft.log.base),
    log: textOfList(terms),
    members: textOfMembers(getConfiguration(raft)),
  };
}

/** Returns the state that the server would have after a restart. */
export function stateOnDisk(server: Server): State {
  const { term, votedFor, commitIndex } = server.disk.hardState;
  return {
    role: "follower",
    term: String(term),
    vote: votedFor ?? "-",
    commit: String(Math.max(commitIndex, server.snapshot.index)),
    base: textOfPosition(server.durable.base),
    log: textOfList(server.durableTerms),
    members: textOfMembers(getDurableConfiguration(server)),
  };
}

/** The fields that a status line omits: nothing is compacted, and the members are the initial ones. */
const defaultsOf = ({ voters }: Server): Partial<State> => ({
  base: "0:0",
  members: textOfMembers(createConfiguration(voters.map((id) => ({ id, url: urlOf(id) })))),
});

/** Returns the fields of a state, without those that are the same in `before`. */
export function textOfState({ role, ...fields }: State, before: Partial<State> = {}): string {
  const words = role === before.role ? [] : [role];
  return [...words, ...textOfFields(fields, before)].join(" ");
}

const textOfFields = (fields: Partial<State>, before: Partial<State>): string[] =>
  Object.entries(fields)
    .filter(([key, value]) => value !== before[key as keyof State])
    .map(([key, value]) => `${key}=${value}`);

/** Returns a status line: the state of a server, and the state on its disk if that differs. */
export function textOfServer(server: Server): string {
  const disk = stateOnDisk(server);
  const defaults = defaultsOf(server);
  const { role, commit, ...durable } = disk;
  const onDisk = `on disk ${textOfFields(durable, defaults).join(" ")}`;
  if (!server.isRunning) return `${server.id} is down; ${onDisk} commit=${commit}`;
  const state = stateOf(server);
  const { durableIndex, log } = server.raft;
  // The commit index is written only together with other changes.
  const isSame = textOfState({ ...state, role, commit }, disk) === "";
  const difference = isSame && durableIndex === log.lastIndex ? "" : `; durable up to ${durableIndex}, ${onDisk}`;
  return `${server.id} ${textOfState(state, defaults)}${difference}`;
}
