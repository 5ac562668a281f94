/** The contexts that commands and queries receive. */

import type { PayloadHandle } from "../../platform/codec/payload.ts";
import type { QuotaOwner } from "../../transport/protocol/outcome.ts";
import type { ApplyContext, QueryTime, RevocationReader, TimerOptions } from "../machine.ts";
import type { Growth, WorkKind } from "../quota.ts";
import type { MachineWarning } from "../warnings.ts";

/** The third argument of every command: time, changes, timers and leases. It is the same on every node. */
export interface CommandContext<Change = unknown>
  extends Pick<ApplyContext, "version" | "caller" | "loggedAt" | "elapsedMs" | "revocations" | "traceparent"> {
  /**
   * Returns a number that is larger than every number that it has returned for this machine before, for use as a
   * fencing token. With `count`, reserves that many consecutive numbers, and returns the first.
   */
  fencingToken(count?: number): number;
  /**
   * The revision of the latest change before this command. Subscribe from `revision + 1` to receive all later changes.
   */
  readonly revision: number;
  /** Reports a change to the subscribers of `topic`, and to the subscribers of all topics, if the command succeeds. */
  emit(change: Change, topic?: string): void;
  /** Lets the leader report a problem that no caller learns of, if the command succeeds. The state does not change. */
  warn(warning: MachineWarning): void;
  /** See `SoftStates`. A report to a soft state is not undone if the command fails afterwards. */
  readonly softStates: ApplyContext["softStates"];
  /**
   * Runs a command of this machine once, after `delayMs`. Replaces a timer with the same id. Changes of the leader,
   * restarts and downtime do not extend the delay. If the timer's command throws, even a `Rejection`, that is
   * reported as a bug, and the timer fires again after `RETRY_MS`.
   */
  setTimer(id: string, delayMs: number, command: string, args?: unknown, options?: TimerOptions): void;
  /** Clears a timer. Does nothing if it is not set. */
  clearTimer(id: string): void;
  /**
   * Returns null if this growth of a name fitted into the quotas when the command began. Otherwise returns the owner
   * whose share is full. A `bookkeeping` command asks before it stores anything else.
   */
  findShortage(kind: WorkKind, name: string, growth: Growth): QuotaOwner | null;
  /** The maximum memory for a history of recent events in the state, such as finished jobs. */
  readonly historyBytes: number;
  /** The same limit for the payloads in such a history, which count toward the disk quota. */
  readonly historyPayloadBytes: number;
  /**
   * Returns a handle for bytes from `MIN_PAYLOAD_BYTES` on, and any other value as it is. The state can store the
   * handle, but no command can read the bytes again. If a result has the handle, the client gets the bytes in its
   * place.
   */
  toPayload<T>(value: T): T | PayloadHandle;
  /**
   * Runs a command of this machine once, when the lease of the running command is released or expires. Replaces an
   * attachment with the same id, even if that belongs to another lease. If the command throws, it is repeated like
   * the command of a timer.
   *
   * @throws Rejection `INVALID_ARGUMENT` if the client has not passed the option `lease`
   */
  attach(id: string, command: string, args?: unknown): void;
  /** Removes an attachment without applying its command. Does nothing if there is none. */
  detach(id: string): void;
}

/** The third argument of every query. */
export interface QueryContext {
  /** The current time on the scale of `elapsedMs`. Use it only for display, because it differs between nodes. */
  readonly nowMs: number;
  /** See `SoftStates`. */
  readonly softStates: QueryTime["softStates"];
  readonly revocations?: RevocationReader | undefined;
  /** The revision of the latest change. Subscribe from `revision + 1` to receive all later changes. */
  readonly revision: number;
}
