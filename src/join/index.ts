/** Runs nodes within a program. */

export { bootstrap } from "./bootstrap.ts";
export { type ClusterNode, type JoinOptions, join } from "./join.ts";
