/** The states of a node as a member of its cluster. `node-state.ts` owns the state, and says what each allows. */

export type MemberState =
  /**
   * The node has not voted or stored an entry yet. A fixed peer (a node without `discover`) waits until all other peers
   * have stored its incarnation. A node with `discover` has not found a cluster yet.
   */
  | "first-start"
  /** An operator has bootstrapped the node. It waits until a majority of the configured nodes has asked to join. */
  | "bootstrapping"
  /** The cluster exists, and the committed members do not include this node with its current data. */
  | "joining"
  /** A voter or a learner. */
  | "member"
  /** A node with `discover` that is about to stop. It asks the leader to remove it, and does not join again. */
  | "leaving"
  | "removed";

export type MemberEvent =
  /** The cluster has started, with this node or without it. */
  | "cluster-found"
  /** The committed members include this node with its current data. */
  | "added"
  /** The leader has removed a node with `discover` that did not ask to leave, for example because it was absent. */
  | "dropped"
  | "leave"
  /** The cluster has removed a node without `discover`, or a node with `discover` that has asked to leave. */
  | "removed";

/** Returns the state at the start. If the node has had its first start, `Membership` moves on with `cluster-found`. */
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

/**
 * Returns the state after an event. An event without a transition changes nothing, because events can come late or
 * twice.
 */
export const nextMemberState = (state: MemberState, event: MemberEvent): MemberState =>
  TRANSITIONS[state][event] ?? state;
