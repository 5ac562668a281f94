/** The errors and types of the methods that clients of all backends have. */

export type {
  CallOptions,
  CommandOptions,
  Lease,
  LeaseOptions,
  ListOptions,
  ReadOptions,
  WatchOptions,
} from "../client/options.ts";
export { Rejection } from "../machine/typed/definition.ts";
export { ConclaveError, ERROR_CODES, type ErrorCode, hasCode } from "../platform/errors.ts";
export type { Consistency } from "../transport/protocol/node.ts";
export type { Counter } from "./counter/client.ts";
export type { Change, KeyValueEntry, KeyValuePage, KeyValueResults } from "./key-value/answers.ts";
export type { ExpiryOptions } from "./key-value/checks.ts";
export type { PutOptions } from "./key-value/client.ts";
export type { Expected, Value } from "./key-value/payloads.ts";
export type {
  Comparison,
  OperationResult,
  OperationResults,
  Relations,
  Transaction,
  TransactionOperation,
  TransactionResult,
} from "./key-value/transactions.ts";
export type { ElectedLeader } from "./lock/backend.ts";
export type {
  ElectOptions,
  LeaderContext,
  Leadership,
  Lock,
  LockOptions,
  SemaphoreOptions,
} from "./lock/client.ts";
export type { OnceOptions } from "./once/client.ts";
export type { RateLimiter } from "./rate-limit/client.ts";
export type { RateLimit, RateLimitResult } from "./rate-limit/machine.ts";
export type { Instance, RegisterOptions, Registration } from "./registry/client.ts";
export type { Settings, SettingsChange } from "./settings/client.ts";
