/** The role of a node as users see it. */

import { countsAsVoter, findMember, getConfiguration, type Raft } from "../raft/index.ts";
import type { NodeStatus } from "../transport/protocol/node.ts";

/** Returns the role in Raft, except that a follower without a vote is shown as `learner` or `joining`. */
export function getRole(raft: Raft): NodeStatus["role"] {
  const { name } = raft.role;
  if (name !== "follower" || countsAsVoter(raft)) return name;
  const { id, incarnation } = raft.config;
  const member = findMember(getConfiguration(raft), id);
  return member?.role === "learner" && member.incarnation === incarnation ? "learner" : "joining";
}
