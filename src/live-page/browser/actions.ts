/**
 * The actions on nodes, such as "Kill": whether the page is allowed to run them, and the messages that describe their
 * consequences.
 */

import type { AccessResponse, NodeAction } from "../protocol.ts";
import { type ClusterMoment, isUp, type NodeView } from "./moment.ts";
import { verb } from "./text.ts";

type ActionType = NodeAction["type"];

export const LABELS: Readonly<Record<ActionType, string>> = {
  add: "Add",
  transfer: "Make leader",
  remove: "Remove",
  kill: "Kill",
  restart: "Restart",
  pause: "Pause",
  resume: "Resume",
  isolate: "Isolate",
  reconnect: "Reconnect",
};

/** Returns why the page can't change the members, or null if it can. */
export const whyReadOnly = (access: AccessResponse | null): string | null =>
  access === null ? "To change the members, run: npx --no-install conclave ui" : null;

/** Returns the actions that make sense for a process now. There are none if this page does not control the process. */
export function processActions(access: AccessResponse | null, id: string): readonly ActionType[] {
  const process = access?.processes?.[id];
  if (process === undefined) return [];
  const { isRunning, isPaused, isIsolated } = process;
  const partition = isIsolated ? "reconnect" : "isolate";
  return isRunning ? ["kill", isPaused ? "resume" : "pause", partition] : ["restart", partition];
}

/** Describes the consequences of an action, for the dialog that asks for confirmation. */
export function describeConsequence({ type, id }: NodeAction, moment: ClusterMoment): string {
  const { voters, leader } = moment;
  const others = voters.filter((node) => node.id !== id);
  const election = leader?.id === id ? " The others elect a new leader." : "";
  switch (type) {
    case "add":
      return `${id} receives the whole log first, and votes when it has caught up. Then there are ${voters.length + 1} voters, and ${failuresText(voters.length + 1, voters.filter(isUp).length + 1)}.`;
    case "remove": {
      const count = others.length;
      const isVoter = count < voters.length;
      const remaining = `${count} ${verb(count, "voter remains", "voters remain")}, and ${failuresText(count, others.filter(isUp).length)}.`;
      return `${isVoter ? remaining : "It does not vote."}${election} ${id} stops, and can't come back with its old data.`;
    }
    case "transfer":
      return `${leader === null ? "" : `${leader.id} hands over to ${id}. `}Writes wait for a moment, and none is lost.`;
    case "kill":
      return `${id} ends as in a crash. ${lossText(others, moment)}${election} "Restart" starts it again with its data.`;
    case "pause":
      return `${id} stops responding, as an overloaded host would. ${lossText(others, moment)}${election}`;
    case "isolate":
      return `${id} loses its links to the other nodes, but clients still reach it. ${lossText(others, moment)}${election}`;
    default:
      return `${id} takes part again, and catches up by itself.`;
  }
}

/** Returns a text that says how many of `count` voters can fail, if `up` of them work. */
function failuresText(count: number, up: number): string {
  const spare = up - Math.floor(count / 2) - 1;
  if (spare < 0) return "too few of them work for a majority";
  return spare === 0 ? "none of them may fail" : `${spare} of them may fail`;
}

/** Returns a text that says whether the cluster works if only the voters in `left` run, and no member is removed. */
function lossText(left: readonly NodeView[], { voters, majority }: ClusterMoment): string {
  const up = left.filter(isUp).length;
  const remaining = `${up} of ${voters.length} voters ${verb(up, "is", "are")} left`;
  return up < majority
    ? `${remaining}, and ${majority} are needed: nothing can be written until it is back.`
    : `${remaining}, and ${up === majority ? "no other" : up - majority} may fail.`;
}
