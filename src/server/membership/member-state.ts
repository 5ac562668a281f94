/** The states of a node as a member of its cluster. `node-state.ts` owns the state, and says what each allows. */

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

/** `Membership` passes `cluster-found` at once if the data of the node is past its first start. */
export const initialMemberState = (initialMembers: readonly unknown[]): MemberState =>
  initialMembers.length === 1 ? "bootstrapping" : "first-start";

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
