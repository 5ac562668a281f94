/** The errors and types of the methods that clients of all backends have. */

export type { CallOptions, CommandOptions, ListOptions, ReadOptions, WatchOptions } from "../client/options.ts";
export { Rejection } from "../machine/typed/definition.ts";
export { ConclaveError, ERROR_CODES, type ErrorCode, hasCode } from "../platform/errors.ts";
export type { Consistency } from "../transport/protocol/node.ts";
export type { Counter } from "./counter/client.ts";
export type {
  Change,
  Expected,
  KeyValueEntry,
  KeyValuePage,
  KeyValueResults,
  Value,
} from "./key-value/payloads.ts";
export type {
  Comparison,
  OperationResult,
  OperationResults,
  Relations,
  Transaction,
  TransactionOperation,
  TransactionResult,
} from "./key-value/transactions.ts";
export type { Lease, LeasedChange, LeasedKeys, LeaseOptions } from "./lease/client.ts";
export type { LeasedEntry } from "./lease/machine.ts";
export type { ElectedLeader } from "./lock/backend.ts";
export type {
  ElectOptions,
  LeaderContext,
  Leadership,
  Lock,
  LockOptions,
  SemaphoreOptions,
} from "./lock/client.ts";
export type { Instance, RegisterOptions, Registration } from "./registry/client.ts";
export type { Settings, SettingsChange } from "./settings/client.ts";
