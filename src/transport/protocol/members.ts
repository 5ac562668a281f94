/** The members of a cluster, and their changes, in the messages of a node. */

import * as v from "valibot";
import { address } from "./leader.ts";

const name = v.pipe(v.string(), v.minLength(1), v.maxLength(64));
const priority = v.pipe(v.number(), v.safeInteger());

/** A node with its address. */
export interface MemberAddress {
  readonly id: string;
  readonly url: string;
}

/** A member of the cluster, with its role and the planned change of its role. */
export interface MemberView {
  readonly id: string;
  readonly url: string;
  /**
   * `voter` and `learner` are permanent roles. The other roles last only while a membership change is in progress:
   * `incoming` becomes a voter, `demoting` becomes a learner, and `leaving` is removed.
   */
  readonly role: "voter" | "learner" | "incoming" | "demoting" | "leaving";
  readonly priority: number;
  /** Identifies the data directory with which the member has joined. Null until then. */
  readonly incarnation: string | null;
  /** Set for a learner that becomes a voter when it has caught up. `replaces` is the voter that it replaces, if any. */
  readonly promotion: { readonly replaces: string | null } | null;
}

export const memberSchema: v.GenericSchema<unknown, MemberView> = v.object({
  id: name,
  url: v.string(),
  role: v.picklist(["voter", "learner", "incoming", "demoting", "leaving"]),
  priority,
  incarnation: v.nullable(v.string()),
  promotion: v.nullable(v.object({ replaces: v.nullable(v.string()) })),
});

/** A change of one member. Several can be requested at once; they take effect together. */
export type MembershipChange =
  /** Adds a learner. With `votes`, it becomes a voter when it has caught up. */
  | {
      readonly type: "add";
      readonly id: string;
      readonly url: string;
      readonly votes: boolean;
      readonly priority: number;
    }
  | { readonly type: "remove"; readonly id: string }
  /** Makes a learner a voter when it has caught up. Rejected if the learner has never been reached. */
  | { readonly type: "promote"; readonly id: string }
  /** Makes a voter a learner. */
  | { readonly type: "demote"; readonly id: string }
  /** Replaces the member `id` with the new member `by`, once the new member has caught up. */
  | { readonly type: "replace"; readonly id: string; readonly by: string; readonly url: string }
  /** Sets the priority. Nodes with a higher priority are preferred as leader. */
  | { readonly type: "set-priority"; readonly id: string; readonly priority: number };

export const changeSchema: v.GenericSchema<unknown, MembershipChange> = v.variant("type", [
  v.object({ type: v.literal("add"), id: name, url: address, votes: v.boolean(), priority }),
  v.object({ type: v.literal("remove"), id: name }),
  v.object({ type: v.literal("promote"), id: name }),
  v.object({ type: v.literal("demote"), id: name }),
  v.object({ type: v.literal("replace"), id: name, by: name, url: address }),
  v.object({ type: v.literal("set-priority"), id: name, priority }),
]);
