/** The states of a node as a member of its cluster. `Membership` owns the state, and `src/README.md` draws it. */

export type MemberState =
  /** The node has promised nothing. A fixed peer waits until all others have registered it; a replica has no cluster. */
  | "first-start"
  /** An operator has bootstrapped the node. It waits until a majority of the configured nodes has asked to join. */
  | "bootstrapping"
  /** The cluster exists, and the committed members do not include this node with its present data. */
  | "joining"
  /** A voter or a learner. */
  | "member"
  /** A replica that is about to stop asks the leader to remove it, and does not join again. */
  | "leaving"
  | "removed";

export type MemberEvent =
  /** The cluster has started, with this node or without it. */
  | "cluster-found"
  /** The committed members include this node with its present data. */
  | "added"
  /** The leader has removed a replica that has not asked for it, for example because it was absent. */
  | "dropped"
  | "leave"
  /** The cluster has removed a fixed peer, or a replica that has asked for it. */
  | "removed";

const ENDS = { leave: "leaving", removed: "removed" } as const;

const TRANSITIONS: Readonly<Record<MemberState, Partial<Record<MemberEvent, MemberState>>>> = {
  "first-start": { "cluster-found": "joining", added: "member", ...ENDS },
  bootstrapping: { "cluster-found": "joining", added: "member", ...ENDS },
  joining: { added: "member", ...ENDS },
  member: { dropped: "joining", ...ENDS },
  leaving: { removed: "removed" },
  removed: {},
};

/** Events can be late or repeated, so one without a transition changes nothing. */
export const nextMemberState = (state: MemberState, event: MemberEvent): MemberState =>
  TRANSITIONS[state][event] ?? state;

/**
 * The most that a node may do in each state. A change of the members counts before it is committed, so an election may
 * need a node that joins or leaves (thesis, sections 4.1 and 4.2.2). The log of a removed node may lack its removal.
 * In a first start, only a replica can be ready: see `Discovery.seesNoCluster`.
 */
export const MEMBER_RIGHTS: Readonly<Record<MemberState, Record<"vote" | "campaign" | "ready", boolean>>> = {
  "first-start": { vote: false, campaign: false, ready: true },
  bootstrapping: { vote: false, campaign: false, ready: false },
  joining: { vote: true, campaign: true, ready: false },
  member: { vote: true, campaign: true, ready: true },
  leaving: { vote: true, campaign: true, ready: false },
  removed: { vote: true, campaign: true, ready: false },
};
