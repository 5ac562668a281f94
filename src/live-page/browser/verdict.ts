/** The headline of the page: whether the cluster works, and what to do if it does not. */

import { onOneLine } from "../../base/codec/escape.ts";
import type { Quotas } from "../../transport/protocol/recording.ts";
import type { AccessResponse, Overview, Trouble } from "../protocol.ts";
import { type ClusterMoment, isLost, isUp, listIds, type NodeView } from "./moment.ts";
import { duration, shellWord, verb } from "./text.ts";

export interface Verdict {
  readonly level: "ok" | "warn" | "bad";
  readonly title: string;
  readonly details: string;
  readonly advice: Advice | null;
  /** The listing that shows a problem of the application. */
  readonly link?: Trouble["link"];
}

/** The next step, and the command for it. */
interface Advice {
  readonly text: string;
  readonly command: string;
  /** The nodes that might be down or cut off, if the advice is about bringing a node back. */
  readonly nodes?: readonly NodeView[];
}

/** The other nodes learn of a new leader within this time. */
const NEW_LEADER_MS = 1_000;
/** If an election takes longer than this, the page assumes that it will not succeed by itself. */
const MAX_ELECTION_MS = 5_000;
const STATUS_COMMAND = "npx --no-install conclave client status";

/** @param processes the processes of the nodes, if `conclave start` serves the page */
export function verdictOf(moment: ClusterMoment, processes: AccessResponse["processes"] = null): Verdict {
  const found = ofCluster(moment);
  const nodes = found.advice?.nodes ?? [];
  if (processes === null || !nodes.some(({ id }) => Object.hasOwn(processes, id))) return found;
  return { ...found, advice: demoAdvice(nodes, processes) };
}

/** Adds a quota that is nearly used to the verdict about a cluster. A problem of the cluster comes first. */
export function withQuotas(cluster: Verdict, quotas: Quotas | null): Verdict {
  const found = quotas && ofQuotas(quotas);
  if (found === null) return cluster;
  return cluster.level === "ok" ? found : { ...cluster, details: `${cluster.details} ${found.title}` };
}

function ofQuotas({ memory, disk }: Quotas): Verdict | null {
  if (disk.state === "withdrawn") {
    const details = "Workers continue. The event snapshot-failed in the log has the reason. Usually a disk is full.";
    return verdict("bad", "New jobs are rejected, because snapshots fail.", details);
  }
  if (memory.state === "nearly-used") {
    const details = "From 81 % on, writes can be rejected. Delete data, or give every node more memory.";
    return verdict("warn", "The memory quota is nearly used.", details);
  }
  if (disk.state === "has-capacity") return null;
  const details = "From 90 % on, new jobs can be rejected. Run or remove jobs, or raise the quota.";
  return verdict("warn", "The disk quota is nearly used.", details);
}

/**
 * Adds the state of the application to the verdict about its cluster. A problem of the cluster comes first.
 *
 * @param application see `Application.state`
 */
export function withApplication(cluster: Verdict, application: Overview | string | null): Verdict {
  if (application === null || typeof application === "string") {
    if (cluster.level !== "ok") return cluster;
    return verdict("warn", application === null ? "Connecting …" : "The queues can't be read.", application ?? "");
  }
  const { trouble, failedCount } = application;
  if (trouble === null) {
    const kept = `${failedCount.toLocaleString("en")} ${verb(failedCount, "job that has failed earlier is", "jobs that have failed earlier are")} kept.`;
    return failedCount === 0 ? cluster : { ...cluster, details: `${cluster.details} ${kept}` };
  }
  if (cluster.level === "ok") return { level: "warn", advice: null, ...trouble };
  return { ...cluster, details: `${cluster.details} ${trouble.title}` };
}

/**
 * Returns the command that undoes an experiment of the demo. Returns null if none is needed, as while a node restarts.
 */
function demoAdvice(nodes: readonly NodeView[], processes: NonNullable<AccessResponse["processes"]>): Advice | null {
  for (const { id } of nodes) {
    const { isRunning = true, isPaused, isIsolated } = processes[id] ?? {};
    const name = !isRunning ? "restart" : isPaused ? "resume" : isIsolated ? "reconnect" : null;
    if (name === null) continue;
    return { text: "Use the Members tab, or type in the REPL", command: `${name} ${shellWord(id)}` };
  }
  return null;
}

function ofCluster(moment: ClusterMoment): Verdict {
  const { voters, majority, leader } = moment;
  if (moment.sharedNode !== null) return ofSharedNode(moment, moment.sharedNode);
  if (voters.length === 0) return verdict("warn", "The members are not known yet.", "No node has reported them.");
  const working = voters.filter((node) => !isLost(node) && !isEmpty(moment, node));
  if (working.length < majority) return withoutMajority(moment);
  if (voters.filter(isUp).length < majority) return withUnreadable(moment);
  if (leader === null) return withoutLeader(moment);
  const supporting = voters.filter((node) => node.contact === "unknown" || isFollowing(moment, leader, node));
  return supporting.length < majority ? withoutLeader(moment) : withLeader(moment, leader);
}

/**
 * Returns the verdict for a deployment on one host or with PostgreSQL, where processes take turns to run a single node.
 * It does not mention the node's id, term or majority, because these mean nothing to an operator.
 */
function ofSharedNode(
  { leader, atMs }: ClusterMoment,
  { storage, holder, sinceMs }: NonNullable<ClusterMoment["sharedNode"]>,
): Verdict {
  const data = `The data is in ${storage}.`;
  if (leader === null) return verdict("warn", "No process runs the node. Calls wait.", data);
  const runs = `The node runs in ${atMs < sinceMs ? "an earlier process" : onOneLine(holder)}.`;
  if (leader.state?.isDiskFull !== true) return verdict("ok", "Healthy.", `${data} ${runs}`);
  const advice = {
    text: "Free some space: it continues by itself",
    command: STATUS_COMMAND,
  };
  return verdict("bad", "Writes wait: the disk is full.", `${data} ${runs}`, advice);
}

/** Whether a node is the leader, or has contact with the leader. */
const isFollowing = ({ atMs }: ClusterMoment, { id, sinceMs }: NodeView, node: NodeView): boolean =>
  isUp(node) && (node.state?.leader === id || atMs - sinceMs < NEW_LEADER_MS);

const verdict = (
  level: Verdict["level"],
  title: string,
  details: string,
  advice: Verdict["advice"] = null,
): Verdict => ({ level, title, details, advice });

/** Whether a voter has lost its data. Such a node votes again only after a leader has sent it a copy. */
const isEmpty = ({ commitIndex }: ClusterMoment, node: NodeView): boolean =>
  isUp(node) && node.state?.role === "joining" && commitIndex > 0;

/** The user has to fill in the folder, because with a wrong folder the node would start without its data. */
const startCommand = ({ id }: NodeView): string =>
  `npx --no-install conclave node --id ${shellWord(id)} --data-dir <its folder>`;

const lasting = (ms: number): string => (ms < 1_000 ? "since a moment ago" : `for ${duration(ms)}`);

function withoutMajority(moment: ClusterMoment): Verdict {
  const { voters, majority } = moment;
  const silent = voters.filter(isLost);
  const empty = voters.filter((node) => isEmpty(moment, node));
  const left = voters.length - silent.length - empty.length;
  const reasons = [
    silent.length === 0 ? [] : `${listIds(silent)} ${verb(silent.length, "does", "do")} not respond.`,
    empty.length === 0 ? [] : `${listIds(empty)} ${verb(empty.length, "runs", "run")} without the data it had.`,
    `${majority} of ${voters.length} nodes are needed, ${left} ${verb(left, "is", "are")} left. Acknowledged writes are safe.`,
  ];
  const [first, ...others] = [...silent, ...empty];
  return verdict(
    "bad",
    "No majority. Nothing can be written.",
    reasons.flat().join(" "),
    first === undefined
      ? null
      : {
          text: `Start ${others.length > 0 ? "one of them" : first.id} again, on its host and with its data`,
          command: startCommand(first),
          nodes: silent,
        },
  );
}

/** Returns the verdict if the page can't read from some nodes, although other nodes have links to them. */
function withUnreadable({ nodes, leader }: ClusterMoment): Verdict {
  const unknown = nodes.filter(({ contact }) => contact === "unknown");
  const title = `${leader === null ? "The leader is not known." : `${leader.id} leads.`} This page cannot see all nodes.`;
  const details = `It has no records of ${listIds(unknown)}. A firewall may be the reason.`;
  const advice = { text: "On a host that reaches all nodes, run", command: "npx --no-install conclave ui" };
  return verdict("warn", title, details, advice);
}

function withoutLeader({ candidates, voters, atMs, leaderlessMs, commitIndex }: ClusterMoment): Verdict {
  if (atMs - leaderlessMs > MAX_ELECTION_MS) {
    const missing = voters.find((node) => !isUp(node));
    const title = `No leader for ${duration(atMs - leaderlessMs)}. Nothing can be written.`;
    if (missing !== undefined && commitIndex === 0) {
      const advice = { text: `Start ${missing.id}, on its host`, command: startCommand(missing), nodes: [missing] };
      return verdict("bad", title, "A new cluster elects its first leader once all of its nodes run.", advice);
    }
    const advice = { text: "Check the network between the nodes", command: STATUS_COMMAND, nodes: voters };
    return verdict("bad", title, "A majority runs, but its nodes do not reach each other.", advice);
  }
  const title =
    candidates.length === 0
      ? `No leader${commitIndex === 0 ? " yet" : ""}.`
      : `No leader. ${listIds(candidates)} ${verb(candidates.length, "asks", "ask")} for votes.`;
  return verdict("warn", title, "Writes wait until one is elected. This usually takes less than a second.");
}

function withLeader(moment: ClusterMoment, leader: NodeView): Verdict {
  const { nodes, voters, majority, atMs, commitIndex } = moment;
  const term = `Term ${leader.state?.term ?? 0}, ${lasting(atMs - leader.sinceMs)}.`;
  const leads = `${leader.id} leads term ${leader.state?.term ?? 0}, ${lasting(atMs - leader.sinceMs)}.`;
  const following = voters.filter((node) => isFollowing(moment, leader, node));
  const writing = following.filter(({ state }) => state?.isDiskFull !== true);
  const spare = writing.length - majority;
  const margin = spare <= 0 ? "If one more fails, writes stop." : `${spare === 1 ? "One" : spare} more may fail.`;

  if (nodes.some((node) => isUp(node) && node.state?.isDisputed === true)) {
    const details = `${leads} No majority has the same state, so the nodes can return different results.`;
    const text = "Stop the writes, back up the node with the right state, and restore that backup on all nodes";
    const advice = { text, command: "npx --no-install conclave client backup FILE --node NODE" };
    return verdict("warn", "The states of the nodes differ.", details, advice);
  }

  const full = nodes.filter((node) => isUp(node) && node.state?.isDiskFull === true);
  const [firstFull] = full;
  if (firstFull !== undefined) {
    const missed = Math.max(0, commitIndex - (firstFull.state?.durableIndex ?? 0));
    const title = `${writing.length < majority ? "Writes wait" : "It works"}, but the ${verb(full.length, "disk", "disks")} of ${listIds(full)} ${verb(full.length, "is", "are")} full.`;
    const details = `${leads} ${firstFull.id} has missed ${missed} entries. ${margin}`;
    const advice = {
      text: `Free space on ${firstFull.id}: it continues by itself`,
      command: STATUS_COMMAND,
    };
    return verdict(writing.length < majority ? "bad" : "warn", title.replace("wait, but", "wait:"), details, advice);
  }

  const lost = nodes.filter(isLost);
  const [firstLost] = lost;
  if (firstLost !== undefined) {
    const isDown = lost.every(({ contact }) => contact === "down");
    const state = isDown
      ? verb(lost.length, "is down", "are down")
      : verb(lost.length, "does not respond", "do not respond");
    return verdict(
      "warn",
      `It works, but ${listIds(lost)} ${state}.`,
      `${leads} ${following.length} of ${voters.length} voters take part. ${margin}`,
      {
        text: `${isDown ? "" : `Check the host of ${firstLost.id}. `}Start ${firstLost.id} again: it catches up by itself`,
        command: startCommand(firstLost),
        nodes: lost,
      },
    );
  }

  const isolated = nodes.filter((node) => isUp(node) && !isFollowing(moment, leader, node));
  const [firstIsolated] = isolated;
  if (firstIsolated !== undefined) {
    const title = `It works, but ${listIds(isolated)} ${verb(isolated.length, "has", "have")} no contact with the leader.`;
    const details = `${leads} ${following.length} of ${voters.length} voters take part. ${margin}`;
    const text = `Check the network between ${firstIsolated.id} and ${leader.id}`;
    return verdict("warn", title, details, { text, command: STATUS_COMMAND, nodes: isolated });
  }

  const unknown = nodes.filter(({ contact }) => contact === "unknown");
  const title = `Healthy. ${leader.id} leads.`;
  if (unknown.length > 0) return verdict("ok", title, `${term} The page has no records of ${listIds(unknown)}.`);
  if (voters.length === 1) return verdict("ok", title, `${term} It is the only voter.`);
  const all = nodes.length === 2 ? "Both nodes" : `All ${nodes.length} nodes`;
  const failures = spare === 0 ? "none may fail" : `any ${spare === 1 ? "one" : spare} may fail`;
  return verdict("ok", title, `${term} ${all} take part, and ${failures}.`);
}
