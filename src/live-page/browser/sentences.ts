/** The sentences of "What happened": the events that matter to an operator. */

import type { Election } from "./elections.ts";
import type { EventAt, History, Outage, ShownMember } from "./history.ts";
import { outagesOf } from "./leaders.ts";
import { duration, listNames, verb } from "./text.ts";

export interface Sentence {
  readonly atMs: number;
  readonly kind: "plain" | "warn" | "bad" | "leader";
  readonly text: string;
  readonly details: string;
  /** Set for a new leader. */
  readonly election: Election | null;
  /** Whether it is about a change of the members. */
  readonly isMembership: boolean;
}

const MAX_SENTENCES = 200;
/** Shorter delays of the event loop are common on a busy host. */
const MIN_STALL_MS = 500;
const STEP_DOWN_REASONS: Readonly<Record<string, string>> = {
  "quorum-lost": "It had no contact with a majority.",
  removed: "It was removed from the cluster.",
};

/** Returns the sentences, oldest first. */
export function describe(history: History, elections: readonly Election[]): readonly Sentence[] {
  const sentences = [
    ...elections.flatMap(describeElection),
    ...history.events.flatMap(describeEvent),
    ...describeOutages(history),
    ...describeMembers(history).map((each) => ({ ...each, isMembership: true })),
  ];
  return sentences.sort((a, b) => a.atMs - b.atMs).slice(-MAX_SENTENCES);
}

const sentence = (atMs: number, kind: Sentence["kind"], text: string, details = ""): Sentence => ({
  atMs,
  kind,
  text,
  details,
  election: null,
  isMembership: false,
});

function describeElection(election: Election): Sentence[] {
  const { wonMs, winner, term, votes, cause, previous, fromMs, failed } = election;
  const took = duration(wonMs - fromMs);
  const details =
    cause === "transfer"
      ? `${previous ?? "The leader"} handed over to it, in ${took}.`
      : `Elected by ${listNames(votes)}${cause === "leader-lost" ? `, ${took} after ${previous} was lost` : ""}.`;
  const where = failed.size === 1 ? `term ${[...failed.keys()].join()}` : `${failed.size} terms before`;
  const attempts = failed.size === 0 ? "" : ` No candidate got a majority in ${where}.`;
  return [{ ...sentence(wonMs, "leader", `${winner} leads term ${term}.`, details + attempts), election }];
}

function describeEvent({ atMs, node, event }: EventAt): Sentence[] {
  const text = (field: string): string => {
    const value = event[field] ?? "";
    return typeof value === "object" ? JSON.stringify(value) : String(value);
  };
  switch (event.type) {
    case "stepped-down":
      // The sentence about the next leader already covers these reasons.
      if (event["reason"] === "higher-term" || event["reason"] === "transferred") return [];
      return [sentence(atMs, "warn", `${node} stepped down.`, STEP_DOWN_REASONS[text("reason")])];
    case "disk-full":
      return [sentence(atMs, "warn", `The disk of ${node} is full.`, "It writes nothing until there is space.")];
    case "disk-has-space":
      return [sentence(atMs, "plain", `The disk of ${node} has space again.`)];
    case "payloads-damaged":
      return [sentence(atMs, "bad", `The disk of ${node} has damaged the data of jobs.`, text("reason"))];
    case "payloads-unreadable":
      return [sentence(atMs, "bad", `${node} can't read the data of some jobs.`, text("reason"))];
    case "payloads-repaired":
      return [sentence(atMs, "plain", `${node} replaced damaged data by the copy of ${text("from")}.`)];
    case "quota-exceeded":
    case "disk-quota-exceeded": {
      const quota = event.type === "quota-exceeded" ? "memory" : "disk";
      const owner = text("name") || text("machine") || "the store";
      return [sentence(atMs, "bad", `The ${quota} quota is full on ${node}.`, `It rejects more data of ${owner}.`)];
    }
    case "stalled":
      if (Number(event["lagMs"]) < MIN_STALL_MS) return [];
      return [sentence(atMs, "warn", `${node} was blocked for ${duration(Number(event["lagMs"]))}.`)];
    case "snapshot-installed":
      return [
        sentence(
          atMs,
          "plain",
          `${node} continues from a snapshot.`,
          `That is a copy of the data up to entry ${text("index")}. The leader no longer has all entries before it.`,
        ),
      ];
    case "snapshot-failed":
      return [
        sentence(
          atMs,
          "bad",
          `${node} could not save a snapshot.`,
          `That is a copy of the data. The log grows until one is saved. The reason: ${text("reason")}`,
        ),
      ];
    case "leadership-transfer-failed":
      return [sentence(atMs, "warn", `${node} could not transfer its leadership.`)];
    case "diverged":
      return [
        sentence(
          atMs,
          "bad",
          `The state of ${node} differs from the majority.`,
          "It stops, and needs an empty data directory.",
        ),
      ];
    case "states-differ":
      return [sentence(atMs, "bad", "The states of the nodes differ.", "No majority has the same state.")];
    case "machine-failed":
      return [sentence(atMs, "bad", `The state machine of ${node} failed.`, text("error"))];
    case "join-rejected":
      return [sentence(atMs, "warn", `${node} could not join.`, text("reason"))];
    case "new-cluster-forced":
      return [sentence(atMs, "warn", `A new cluster was forced from the data of ${node}.`)];
    case "backup-restored":
      return [sentence(atMs, "warn", `${node} started a new cluster from a backup.`)];
    default:
      return [];
  }
}

interface Contact {
  readonly atMs: number;
  readonly node: string;
  readonly kind: Sentence["kind"];
  /** The verb for one and for several nodes. */
  readonly verbs: readonly [string, string];
}

/** Nodes that fail or return within this time share a sentence. */
const TOGETHER_MS = 2_000;

function describeOutages(history: History): Sentence[] {
  const contacts = [...history.nodes.values()]
    .flatMap((node) => outagesOf(history, node).flatMap((outage) => contactsOf(node.id, outage)))
    .filter(({ atMs }) => atMs > history.oldestMs - TOGETHER_MS)
    .sort((a, b) => a.atMs - b.atMs);
  const groups: Contact[][] = [];
  for (const contact of contacts) {
    const group = groups.findLast(([first]) => first?.verbs === contact.verbs);
    const isTogether = group !== undefined && contact.atMs - (group[0]?.atMs ?? 0) < TOGETHER_MS;
    if (isTogether) group.push(contact);
    else groups.push([contact]);
  }
  return groups.flatMap((group) => {
    const [first] = group;
    if (first === undefined) return [];
    const names = [...new Set(group.map(({ node }) => node))].sort();
    return [sentence(first.atMs, first.kind, `${listNames(names)} ${verb(names.length, ...first.verbs)}.`)];
  });
}

const WENT_DOWN = ["went down", "went down"] as const;
const FELL_SILENT = ["stopped responding", "stopped responding"] as const;
const STARTED = ["started", "started"] as const;
const RETURNED = ["responds again", "respond again"] as const;

function contactsOf(node: string, { fromMs, toMs, isDown }: Outage): Contact[] {
  const lost: Contact = { atMs: fromMs, node, kind: "bad", verbs: isDown ? WENT_DOWN : FELL_SILENT };
  if (toMs === null) return [lost];
  const returned: Contact = { atMs: toMs, node, kind: "plain", verbs: isDown ? STARTED : RETURNED };
  return fromMs === 0 ? [returned] : [lost, returned];
}

function describeMembers({ members }: History): Sentence[] {
  return members.flatMap(({ atMs, members: now }, i) => {
    const before = members[i - 1]?.members;
    if (before === undefined) return [];
    const find = (list: readonly ShownMember[], id: string): ShownMember | undefined =>
      list.find((member) => member.id === id);
    const all = `${now.length} members: ${listNames(now.map(({ id }) => id))}.`;
    const changed = now.flatMap(({ id, role }) => {
      const old = find(before, id);
      if (old?.role === role) return [];
      if (role === "voter") return [sentence(atMs, "plain", `${id} votes from now on.`, all)];
      if (old !== undefined || role !== "learner") return [];
      return [sentence(atMs, "plain", `${id} joined as a learner.`, "It receives the log, and does not vote yet.")];
    });
    const removed = before.filter(({ id }) => find(now, id) === undefined);
    return [...changed, ...removed.map(({ id }) => sentence(atMs, "plain", `${id} was removed.`, all))];
  });
}
