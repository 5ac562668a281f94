/**
 * Cluster configurations: which servers are members, and which of them vote (thesis, chapter 4). Pure functions; see
 * membership.ts for when a leader uses them.
 *
 * While voters change, the configuration is joint: each role says whether a member votes in the old set, in the new set
 * or in both, and every decision needs a majority of both sets (joint consensus; thesis, section 4.3).
 */

import type { NodeId } from "./types.ts";

/**
 * - `voter`: votes, in a joint configuration in both sets.
 * - `learner`: receives the log and does not vote.
 *
 * The other roles exist only in a joint configuration:
 * - `incoming`: votes in the new set only.
 * - `demoting`: votes in the old set only, and becomes a learner.
 * - `leaving`: votes in the old set only, and is removed.
 */
export type MemberRole = "voter" | "learner" | "incoming" | "demoting" | "leaving";

/** A server with its data. A server that loses its disk keeps its name and becomes another instance. */
export interface ServerInstance {
  readonly url: string;
  /** Identifies the server's data (see `RaftConfig.incarnation`). Null until the leader has recorded it. */
  readonly incarnation: string | null;
}

/** A server of the cluster. */
export interface Member extends ServerInstance {
  readonly id: NodeId;
  readonly role: MemberRole;
  /** Leadership moves to the voter with the highest priority. The default is 0. */
  readonly priority: number;
  /**
   * Set for a learner that becomes a voter as soon as it keeps up with the leader. `replaces` is the member that is
   * removed in the same step. Null if the learner stays a learner.
   */
  readonly promotion: { readonly replaces: NodeId | null } | null;
  /** Set for a `demoting` member that has lost its disk: the new instance, which continues as a learner. */
  readonly successor: ServerInstance | null;
}

export interface Configuration {
  readonly members: readonly Member[];
}

/** The configuration of a server that has yet to join a cluster. */
export const EMPTY_CONFIGURATION: Configuration = { members: [] };

export const createMember = (id: NodeId, url: string, role: MemberRole): Member => ({
  id,
  url,
  incarnation: null,
  role,
  priority: 0,
  promotion: null,
  successor: null,
});

/** Returns the configuration of a new cluster, in which all these servers vote. */
export const createConfiguration = (
  voters: readonly { readonly id: NodeId; readonly url: string; readonly priority?: number }[],
): Configuration => ({
  members: voters.map(({ id, url, priority = 0 }) => ({ ...createMember(id, url, "voter"), priority })),
});

export const findMember = ({ members }: Configuration, id: NodeId): Member | undefined =>
  members.find((member) => member.id === id);

const isInNewSet = ({ role }: Member): boolean => role === "voter" || role === "incoming";
const isInOldSet = ({ role }: Member): boolean => role === "voter" || role === "demoting" || role === "leaving";
const idsOf = (members: readonly Member[]): NodeId[] => members.map(({ id }) => id);

export const isJoint = ({ members }: Configuration): boolean =>
  members.some(({ role }) => role !== "voter" && role !== "learner");

/** Returns the sets of voters that each need a majority: in a joint configuration the new and the old voters. */
export function getVoterSets(configuration: Configuration): readonly (readonly NodeId[])[] {
  const { members } = configuration;
  const newSet = idsOf(members.filter(isInNewSet));
  return isJoint(configuration) ? [newSet, idsOf(members.filter(isInOldSet))] : [newSet];
}

/** Returns whether this server votes, in a joint configuration in either set. */
export function isVoter(configuration: Configuration, id: NodeId): boolean {
  const member = findMember(configuration, id);
  return member !== undefined && member.role !== "learner";
}

/** Returns all servers that vote, in a joint configuration in either set. */
export const getVoters = ({ members }: Configuration): NodeId[] =>
  idsOf(members.filter(({ role }) => role !== "learner"));

/** A change of one member. Several changes can be requested at once and take effect together. */
export type ConfigurationChange =
  /** Adds a learner. With `votes`, it becomes a voter as soon as it keeps up. */
  | ({
      readonly type: "add";
      readonly id: NodeId;
      readonly votes: boolean;
      readonly priority: number;
    } & ServerInstance)
  | { readonly type: "remove"; readonly id: NodeId }
  /** Makes a learner a voter as soon as it keeps up. */
  | { readonly type: "promote"; readonly id: NodeId }
  /** Makes a learner a voter in this change. The caller has checked that it keeps up. */
  | { readonly type: "give-vote"; readonly id: NodeId }
  /** Makes a voter a learner. */
  | { readonly type: "demote"; readonly id: NodeId }
  /** Adds `by` as a learner. As soon as it keeps up, it becomes a voter and `id` is removed. */
  | ({ readonly type: "replace"; readonly id: NodeId; readonly by: NodeId } & ServerInstance)
  /** Records a new URL or incarnation. A voter that has lost its disk becomes a learner until it keeps up. */
  | ({ readonly type: "update-instance"; readonly id: NodeId } & ServerInstance)
  | { readonly type: "set-priority"; readonly id: NodeId; readonly priority: number };

/** The reason why a leader rejects a change. */
export type ChangeRejection =
  /** The leader has yet to commit an entry of its own term, or another change is in progress. */
  | { readonly reason: "not-ready" | "in-progress" }
  | {
      readonly reason: "unknown-member" | "member-exists" | "not-a-learner" | "not-a-voter" | "never-reached";
      readonly id: NodeId;
    }
  | { readonly reason: "no-voters-left" };

/**
 * Starts a change. The result is joint if any server gains or loses its vote; `leaveJoint` completes it.
 *
 * @returns `before` itself if the changes make no difference
 */
export function applyChanges(
  before: Configuration,
  changes: readonly ConfigurationChange[],
): Configuration | ChangeRejection {
  if (isJoint(before)) return { reason: "in-progress" };
  let members: readonly Member[] = before.members;
  for (const change of changes) {
    const after = applyChange(members, change);
    if ("reason" in after) return after;
    members = after;
  }
  if (!members.some(isInNewSet)) return { reason: "no-voters-left" };
  return isSameConfiguration(before, { members }) ? before : { members };
}

function applyChange(members: readonly Member[], change: ConfigurationChange): readonly Member[] | ChangeRejection {
  const { id } = change;
  const member = members.find((one) => one.id === id);
  if (change.type === "add") {
    if (member !== undefined) return { reason: "member-exists", id };
    const { priority, votes } = change;
    return [...members, createLearner(id, change, priority, votes ? { replaces: null } : null)];
  }
  if (member === undefined) return { reason: "unknown-member", id };
  const isLearner = member.role === "learner";
  const update = (changes: Partial<Member>): readonly Member[] =>
    members.map((one) => (one === member ? { ...one, ...changes } : one));
  switch (change.type) {
    case "remove":
      return isLearner ? members.filter((one) => one !== member) : update({ role: "leaving" });
    case "promote":
    case "give-vote":
      if (!isLearner) return { reason: "not-a-learner", id };
      // The server has never connected, perhaps because its URL is wrong. The promotion could stay pending forever.
      if (member.incarnation === null) return { reason: "never-reached", id };
      if (change.type === "give-vote") return update({ role: "incoming", promotion: null });
      // Keeps `replaces` if the learner is already about to replace another member.
      return update({ promotion: member.promotion ?? { replaces: null } });
    case "demote":
      return isLearner ? { reason: "not-a-voter", id } : update({ role: "demoting" });
    case "replace": {
      const { by } = change;
      if (members.some((one) => one.id === by)) return { reason: "member-exists", id: by };
      // A learner is replaced at once. A voter keeps its vote until the new server keeps up with the leader.
      const rest = isLearner ? members.filter((one) => one !== member) : members;
      const promotion = isLearner ? member.promotion : { replaces: id };
      return [...rest, createLearner(by, change, member.priority, promotion)];
    }
    case "update-instance": {
      const { url, incarnation } = change;
      const isSameDisk = member.incarnation === null || member.incarnation === incarnation;
      if (isSameDisk || isLearner) return update({ url, incarnation });
      return update({ role: "demoting", successor: { url, incarnation } });
    }
    case "set-priority":
      return update({ priority: change.priority });
  }
}

const createLearner = (
  id: NodeId,
  { url, incarnation }: ServerInstance,
  priority: number,
  promotion: Member["promotion"],
): Member => ({ ...createMember(id, url, "learner"), incarnation, priority, promotion });

/**
 * Promotes the learners that have a `promotion` and keep up with the leader, and removes the members that they replace.
 * The result is joint. Learners whose incarnation is not recorded have to wait: a voter without one takes part in
 * elections only once it is admitted (see `Raft.isAdmitted`).
 *
 * @returns `before` itself if no learner is ready
 */
export function promoteLearners(before: Configuration, canKeepUp: (id: NodeId) => boolean): Configuration {
  if (isJoint(before)) return before;
  const ready = before.members.filter(
    ({ id, role, promotion, incarnation }) =>
      role === "learner" && promotion !== null && incarnation !== null && canKeepUp(id),
  );
  if (ready.length === 0) return before;
  const replaced = ready.map(({ promotion }) => promotion?.replaces);
  const members = before.members.flatMap((member): Member[] => {
    if (ready.includes(member)) return [{ ...member, role: "incoming", promotion: null }];
    if (!replaced.includes(member.id)) return [member];
    // The replaced member may have been demoted since the replacement was requested.
    return member.role === "learner" ? [] : [{ ...member, role: "leaving" }];
  });
  return { members };
}

/** Returns the configuration that follows a committed joint one: only the new set votes (thesis, section 4.3). */
export function leaveJoint({ members }: Configuration): Configuration {
  const after = members.flatMap((member): Member[] => {
    const { role, successor } = member;
    if (role === "leaving") return [];
    if (role === "incoming") return [{ ...member, role: "voter" }];
    if (role !== "demoting") return [member];
    if (successor === null) return [{ ...member, role: "learner" }];
    return [{ ...member, ...successor, role: "learner", successor: null, promotion: { replaces: null } }];
  });
  return { members: after };
}

/**
 * Returns whether two members are the same server with the same disk. If they are not, the acknowledgements that
 * `before` has sent do not count for `after`.
 */
export const isSameServer = (before: Member | undefined, after: Member | undefined): boolean =>
  before?.id === after?.id && (before?.incarnation === after?.incarnation || before?.incarnation === null);

export const isSameConfiguration = (one: Configuration, other: Configuration): boolean =>
  JSON.stringify(one) === JSON.stringify(other);

/** Encodes the data of a configuration entry. It is JSON, so that tools which inspect the log can show it. */
export const encodeConfiguration = (configuration: Configuration): Uint8Array =>
  new TextEncoder().encode(JSON.stringify(configuration));

/** @throws RangeError if the bytes are not a valid configuration */
export function decodeConfiguration(bytes: Uint8Array): Configuration {
  const members = fieldsOf(parse(bytes))["members"];
  if (!Array.isArray(members)) throw new RangeError("invalid configuration: members is not a list");
  const decoded = members.map(readMember);
  if (new Set(idsOf(decoded)).size < decoded.length) {
    throw new RangeError("invalid configuration: two members have the same name");
  }
  return { members: decoded };
}

function parse(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(new TextDecoder("utf-8", { fatal: true }).decode(bytes));
  } catch (cause) {
    throw new RangeError("invalid configuration: not JSON", { cause });
  }
}

function readMember(value: unknown): Member {
  const { id, role, priority, promotion, successor, ...rest } = fieldsOf(value);
  if (typeof id !== "string" || !isRole(role) || typeof priority !== "number") {
    throw new RangeError("invalid configuration: a member needs id, role and priority");
  }
  return {
    id,
    ...readInstance(rest),
    role,
    priority,
    promotion: promotion === null ? null : readPromotion(promotion),
    successor: successor === null ? null : readInstance(successor),
  };
}

function readInstance(value: unknown): ServerInstance {
  const { url, incarnation } = fieldsOf(value);
  if (typeof url !== "string" || (incarnation !== null && typeof incarnation !== "string")) {
    throw new RangeError("invalid configuration: a member needs url and incarnation");
  }
  return { url, incarnation };
}

function readPromotion(value: unknown): Member["promotion"] {
  const { replaces } = fieldsOf(value);
  if (replaces !== null && typeof replaces !== "string") {
    throw new RangeError("invalid configuration: promotion.replaces is neither a name nor null");
  }
  return { replaces };
}

const ROLES: readonly string[] = [
  "voter",
  "learner",
  "incoming",
  "demoting",
  "leaving",
] satisfies readonly MemberRole[];
const isRole = (value: unknown): value is MemberRole => typeof value === "string" && ROLES.includes(value);

function fieldsOf(value: unknown): Readonly<Record<string, unknown>> {
  if (typeof value !== "object" || value === null) throw new RangeError("invalid configuration: not an object");
  return { ...value };
}

/** Returns how many healthy voters can fail while the rest remains a quorum; 0 if there is no quorum now. */
export function getFailureTolerance(configuration: Configuration, isHealthy: (id: NodeId) => boolean): number {
  const spare = getVoterSets(configuration).map((ids) => ids.filter(isHealthy).length - Math.floor(ids.length / 2) - 1);
  return Math.max(0, Math.min(...spare));
}
