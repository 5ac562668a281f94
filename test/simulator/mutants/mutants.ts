/** All mutants. */

import { ACCESS_MUTANTS } from "./access-mutants.ts";
import { ACTOR_EXECUTOR_MUTANTS } from "./actor-executor-mutants.ts";
import { ACTOR_MUTANTS } from "./actor-mutants.ts";
import { BROWSER_MUTANTS } from "./browser-mutants.ts";
import { CAPACITY_MUTANTS } from "./capacity-mutants.ts";
import { COMPARISON_MUTANTS } from "./comparison-mutants.ts";
import { DEADLINE_MUTANTS } from "./deadline-mutants.ts";
import { ELECTION_MUTANTS } from "./election-mutants.ts";
import { FEATURE_MUTANTS } from "./feature-mutants.ts";
import { FLOW_MUTANTS } from "./flow-mutants.ts";
import { GROUP_MUTANTS } from "./group-mutants.ts";
import { IDENTITY_MUTANTS } from "./identity-mutants.ts";
import { JOB_EDIT_MUTANTS } from "./job-edit-mutants.ts";
import { JOB_LIFE_MUTANTS } from "./job-life-mutants.ts";
import { JOB_MUTANTS } from "./job-mutants.ts";
import { JOB_ORDER_MUTANTS } from "./job-order-mutants.ts";
import { LEASE_MUTANTS } from "./lease-mutants.ts";
import { MEMBERSHIP_MUTANTS } from "./membership-mutants.ts";
import type { Mutant } from "./mutant.ts";
import { NODE_MUTANTS } from "./node-mutants.ts";
import { PAYLOAD_MUTANTS } from "./payload-mutants.ts";
import { QUOTA_MUTANTS } from "./quota-mutants.ts";
import { READ_MUTANTS } from "./read-mutants.ts";
import { RECIPE_MUTANTS } from "./recipe-mutants.ts";
import { RELAY_MUTANTS } from "./relay-mutants.ts";
import { REPLICA_MUTANTS } from "./replica-mutants.ts";
import { REPLICATION_MUTANTS } from "./replication-mutants.ts";
import { RESTORE_MUTANTS } from "./restore-mutants.ts";
import { ROW_MUTANTS } from "./row-mutants.ts";
import { SESSION_MUTANTS } from "./session-mutants.ts";
import { SLOW_LINK_MUTANTS } from "./slow-link-mutants.ts";
import { SNAPSHOT_MUTANTS } from "./snapshot-mutants.ts";
import { STORAGE_MUTANTS } from "./storage-mutants.ts";
import { STREAM_MUTANTS } from "./stream-mutants.ts";
import { TRANSACTION_MUTANTS } from "./transaction-mutants.ts";
import { USER_MUTANTS } from "./user-mutants.ts";
import { WAIT_MUTANTS } from "./wait-mutants.ts";
import { WATCH_MUTANTS } from "./watch-mutants.ts";
import { WORKFLOW_MUTANTS } from "./workflow-mutants.ts";

export const MUTANTS: readonly Mutant[] = [
  ...ELECTION_MUTANTS,
  ...REPLICATION_MUTANTS,
  ...READ_MUTANTS,
  ...SESSION_MUTANTS,
  ...TRANSACTION_MUTANTS,
  ...WATCH_MUTANTS,
  ...STORAGE_MUTANTS,
  ...SNAPSHOT_MUTANTS,
  ...PAYLOAD_MUTANTS,
  ...COMPARISON_MUTANTS,
  ...MEMBERSHIP_MUTANTS,
  ...NODE_MUTANTS,
  ...IDENTITY_MUTANTS,
  ...REPLICA_MUTANTS,
  ...RECIPE_MUTANTS,
  ...DEADLINE_MUTANTS,
  ...QUOTA_MUTANTS,
  ...CAPACITY_MUTANTS,
  ...LEASE_MUTANTS,
  ...FEATURE_MUTANTS,
  ...JOB_MUTANTS,
  ...JOB_LIFE_MUTANTS,
  ...JOB_EDIT_MUTANTS,
  ...JOB_ORDER_MUTANTS,
  ...GROUP_MUTANTS,
  ...WAIT_MUTANTS,
  ...FLOW_MUTANTS,
  ...WORKFLOW_MUTANTS,
  ...STREAM_MUTANTS,
  ...RESTORE_MUTANTS,
  ...ACTOR_MUTANTS,
  ...ACTOR_EXECUTOR_MUTANTS,
  ...ROW_MUTANTS,
  ...ACCESS_MUTANTS,
  ...RELAY_MUTANTS,
  ...BROWSER_MUTANTS,
  ...USER_MUTANTS,
  ...SLOW_LINK_MUTANTS,
];

/** The mutants that the simulator has to detect. The others run only if they are named. */
export const DETECTED_MUTANTS = MUTANTS.filter(({ redundant, rare }) => redundant === undefined && rare === undefined);
