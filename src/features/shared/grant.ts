/**
 * Requests that the cluster grants now or later: a lock, a job, a lease, or the opening of a barrier. A request that is not
 * granted at once is queued. The client renews its position in the queue while it waits, and is notified by a change of the
 * machine. If answers are lost, a grant that the client does not know of expires after its time to live.
 */

import { abortedError } from "../../client/errors.ts";
import type { CallOptions } from "../../client/options.ts";
import { sleep } from "../../client/sleep.ts";
import { ConclaveError, hasCode, messageOf } from "../../platform/errors.ts";
import { linkAbort } from "../../platform/runtime/abort.ts";
import type { ClientEnvironment } from "../../platform/runtime/environment.ts";
import { releaseBeforeExpiry } from "./keep-alive.ts";
import type { OpenHandles } from "./open-handles.ts";
import { isRetryable, RENEWALS_PER_TTL, waitForRetry } from "./retry.ts";

const BUSY_RETRY_MS = 2_000;

export interface GrantOptions {
  readonly environment: ClientEnvironment;
  readonly handles: OpenHandles;
  /** A queued request expires after this time without a renewal. */
  readonly ttlMs: number;
  /** The time to live of the grant. Default: `ttlMs`. */
  readonly grantTtlMs?: number;
  readonly signal?: AbortSignal | undefined;
  /** If false, the request is granted at once or not at all. */
  readonly wait: boolean;
}

/** The calls of a request of one owner. In all answers, `granted` is null while the request is queued. */
export interface GrantRequest<T> {
  /** Sends the request. Sending it again has no further effect, and returns what was granted before. */
  submit(options: CallOptions): Promise<{ readonly granted: T | null; readonly revision: number }>;
  /** Resolves when a change from the revision on reports the grant. Null if `renew` has to fetch what was granted. */
  notified(fromRevision: number, signal: AbortSignal): Promise<T | null>;
  /** Restarts the time to live. Returns null if the request has expired. */
  renew(options: CallOptions): Promise<{ readonly granted: T | null } | null>;
  /** Withdraws the request, or releases what was granted. */
  cancel(options: CallOptions): Promise<unknown>;
}

export interface GrantedRequest<T> {
  readonly granted: T;
  /** When the last request or renewal was sent. The time to live started after that. */
  readonly requestedMs: number;
}

/**
 * Sends a request and waits until it is granted.
 *
 * @param create creates the request for an owner: a random id, which stays the same for all retries
 * @returns null if the request was not granted at once and `wait` is false
 * @throws ConclaveError `ABORTED`, `CLOSED`, `INVALID_ARGUMENT`; if `wait` is false, also `TIMEOUT` and the like
 */
export async function requestGrant<T>(
  options: GrantOptions,
  create: (owner: string) => GrantRequest<T>,
): Promise<GrantedRequest<T> | null> {
  const { environment, handles, ttlMs, signal, wait } = options;
  const request = create(environment.random.id());
  const closing = new AbortController();
  let mayBeQueued = false;
  const removeWait = handles.addWait(closing);
  try {
    for (;;) {
      if (isAborted(signal)) throw abortedError(signal);
      closing.signal.throwIfAborted();
      const requestedMs = environment.clock.nowMs();
      try {
        const { granted, revision } = await request.submit(signal === undefined ? {} : { signal });
        if (granted === null && !wait) return null;
        mayBeQueued = true;
        closing.signal.throwIfAborted();
        const grant =
          granted !== null
            ? { granted, requestedMs }
            : await waitInQueue(options, request, revision + 1, requestedMs, closing.signal);
        const renewed = grant === null ? null : await renewIfOld(options, request, grant);
        closing.signal.throwIfAborted();
        if (renewed !== null) return renewed;
        // The request has expired: sends it again.
      } catch (error) {
        mayBeQueued ||= !hasCode(error, "INVALID_ARGUMENT");
        if (isAborted(signal)) throw abortedError(signal);
        if (!wait || !isRetryable(error)) throw error;
        if (!hasCode(error, "BUSY")) await waitForRetry(environment);
        else {
          // The queue may be full. Each request is written to the log, so thousands of clients must not repeat theirs at once.
          const delayMs = BUSY_RETRY_MS * (0.5 + environment.random.next());
          const ended = new AbortController();
          await sleep(environment, delayMs, linkAbort(ended, closing.signal, signal)).catch(() => {});
          ended.abort();
        }
      }
    }
  } catch (error) {
    if (mayBeQueued) handles.addRelease(releaseBeforeExpiry(environment, ttlMs, request.cancel));
    throw error;
  } finally {
    removeWait();
  }
}

/** Renews a grant that arrived late, so that its holder has most of the time to live. Returns null if it has expired. */
async function renewIfOld<T>(
  { environment, ttlMs, grantTtlMs = ttlMs, signal }: GrantOptions,
  request: GrantRequest<T>,
  grant: GrantedRequest<T>,
): Promise<GrantedRequest<T> | null> {
  const requestedMs = environment.clock.nowMs();
  if (requestedMs - grant.requestedMs < grantTtlMs / 2) return grant;
  const renewed = await request.renew(signal === undefined ? {} : { signal });
  return renewed === null || renewed.granted === null ? null : { granted: renewed.granted, requestedMs };
}

/** @returns null if the request has expired */
async function waitInQueue<T>(
  { environment, ttlMs, signal }: GrantOptions,
  request: GrantRequest<T>,
  fromRevision: number,
  firstRequestedMs: number,
  closing: AbortSignal,
): Promise<GrantedRequest<T> | null> {
  const controller = new AbortController();
  const ended = linkAbort(controller, closing, signal);
  let requestedMs = firstRequestedMs;
  /** Returns undefined if the request is still queued. */
  const renew = async (timeoutMs: number): Promise<GrantedRequest<T> | null | undefined> => {
    const nowMs = environment.clock.nowMs();
    const renewed = await request.renew({ timeoutMs, signal: ended });
    if (renewed === null) return null;
    requestedMs = nowMs;
    return renewed.granted === null ? undefined : { granted: renewed.granted, requestedMs: nowMs };
  };
  const waitForNotification = async (): Promise<GrantedRequest<T> | null | undefined> => {
    const granted = await request.notified(fromRevision, ended);
    return granted === null ? renew(ttlMs) : { granted, requestedMs };
  };
  const renewUntilGranted = async (): Promise<GrantedRequest<T> | null> => {
    for (;;) {
      await sleep(environment, ttlMs / RENEWALS_PER_TTL, ended);
      try {
        const renewed = await renew(ttlMs);
        if (renewed !== undefined) return renewed;
      } catch (error) {
        if (ended.aborted || hasCode(error, "CLOSED")) throw error;
        if (environment.clock.nowMs() - requestedMs > ttlMs) return null;
      }
    }
  };
  const [notification, renewals] = [waitForNotification(), renewUntilGranted()];
  try {
    const first = await Promise.race([
      notification.catch((error) => {
        if (hasCode(error, "COMPACTED") || isRetryable(error)) return undefined;
        throw error;
      }),
      renewals,
    ]);
    // Without a notification, the renewals find out.
    return first === undefined ? await renewals : first;
  } catch (error) {
    if (isAborted(signal)) throw abortedError(signal);
    throw error instanceof ConclaveError ? error : new ConclaveError("ABORTED", messageOf(error), { cause: error });
  } finally {
    controller.abort();
    notification.catch(() => {});
    renewals.catch(() => {});
  }
}

export const isAborted = (signal: AbortSignal | undefined): signal is AbortSignal => signal?.aborted === true;
