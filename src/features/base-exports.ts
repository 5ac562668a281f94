/** The errors and types of the methods that clients of all backends have. */

export { ConclaveError, ERROR_CODES, type ErrorCode, hasCode } from "../base/errors.ts";
export type {
  CallOptions,
  Lease,
  LeaseOptions,
  ListOptions,
  ReadOptions,
  SignalOptions,
  WatchOptions,
} from "../client/options.ts";
export { Rejection } from "../machine/typed/definition.ts";
export type { Consistency } from "../transport/protocol/node.ts";
export type { Counter } from "./counter/client.ts";
export type { PutOptions } from "./key-value/client.ts";
export type { Expected } from "./key-value/commands.ts";
export type { Change, KeyValueEntry, KeyValuePage } from "./key-value/responses.ts";
export type {
  Comparable,
  Comparison,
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
  SingletonOptions,
} from "./lock/client.ts";
export type { OnceOptions } from "./once/client.ts";
export type { RateLimiter } from "./rate-limit/client.ts";
export type { RateLimit, RateLimitResult } from "./rate-limit/machine.ts";
