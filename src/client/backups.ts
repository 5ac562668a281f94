/**
 * Downloads backups. One node takes a fresh snapshot, and the client fetches it part by part. A lost part is requested
 * again. If the node fails, the download starts over with a snapshot of another node.
 */

import { isNodeFault, isRetryable, RetryBackoff } from "../base/async/retry.ts";
import { ByteWriter } from "../base/codec/bytes.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { hasCode } from "../base/errors.ts";
import type { ResponseTo } from "../transport/protocol/node.ts";
import { ReadAhead, type SnapshotPart } from "../transport/protocol/snapshot-parts.ts";
import { invalidResponse } from "./errors.ts";
import type { LeaderTracker } from "./leader-tracker.ts";
import type { BackupOptions } from "./options.ts";
import type { Requests } from "./requests.ts";

export interface BackupsOptions {
  readonly environment: ClientEnvironment;
  readonly leaderTracker: LeaderTracker;
  readonly requests: Requests;
}

/** A part of a backup. Each part follows the previous part, except that a part with offset 0 restarts the file. */
export interface BackupPart {
  readonly bytes: Uint8Array;
  /** The position of `bytes` in the file. */
  readonly offset: number;
  /** The size of the whole file, in bytes. */
  readonly total: number;
  /** The index of the last log entry that the backup includes. */
  readonly index: number;
  /** The URL of the node that sent the part. */
  readonly url: string;
}

/**
 * The default time without progress after which a backup fails. It is generous, because writing a large snapshot is
 * slow.
 */
const MAX_STALL_MS = 60_000;
const PART_TIMEOUT_MS = 10_000;
/** After this many failures of one part, the download starts over with another node. */
const MAX_PART_FAILURES = 6;
/**
 * A request without an offset is not repeated, because it would get another part. It waits behind earlier parts, so only
 * `PART_TIMEOUT_MS` limits its time.
 */
const AHEAD = { maxFailures: 1, timeoutMs: Number.POSITIVE_INFINITY };

/** A snapshot that the node at `url` keeps for this client. */
type KeptSnapshot = ResponseTo<{ type: "take-snapshot" }> & { readonly url: string };

/** See `ClusterAdmin.backup`. */
export async function* downloadBackup(
  options: BackupsOptions,
  { node, signal, timeoutMs: stallMs = MAX_STALL_MS }: BackupOptions,
): AsyncGenerator<BackupPart, void, undefined> {
  const { environment, leaderTracker } = options;
  const backoff = new RetryBackoff(environment);
  let progressMs = environment.clock.nowMs();
  const leftMs = (): number => Math.max(0, progressMs + stallMs - environment.clock.nowMs());
  let preferred: string | null = null;
  // Getting a new snapshot counts as progress only if a part of the previous snapshot was read. Otherwise nodes that
  // keep losing their snapshots would keep the backup from ever timing out.
  for (let hasRead = true; ;) {
    const snapshot = await takeSnapshot(options, node, () => preferred, leftMs(), signal);
    const { url, index } = snapshot;
    if (hasRead) progressMs = environment.clock.nowMs();
    hasRead = false;
    const releaseLink = leaderTracker.holdLink(url);
    let failure: unknown;
    try {
      for await (const part of readParts(options, snapshot, leftMs, signal)) {
        yield part;
        progressMs = environment.clock.nowMs();
        hasRead = true;
      }
      return;
    } catch (error) {
      const isLost = isRetryable(error) || isNodeFault(error) || hasCode(error, "COMPACTED");
      if (!isLost || hasCode(error, "RESPONSE_TOO_LARGE", "CLOSED")) throw error;
      failure = error;
    } finally {
      leaderTracker.tell(url, { type: "release-snapshot", index });
      releaseLink();
    }
    const { candidates } = leaderTracker;
    preferred = candidates[candidates.indexOf(url) + 1] ?? null;
    await backoff.wait(null, signal, progressMs + stallMs);
    if (leftMs() === 0) throw hasCode(failure, "DISK_FAILED") ? failure : leaderTracker.timeoutError(stallMs);
  }
}

function takeSnapshot(
  { requests, leaderTracker }: BackupsOptions,
  id: string | undefined,
  preferred: () => string | null,
  timeoutMs: number,
  signal: AbortSignal | undefined,
): Promise<KeptSnapshot> {
  const to = id === undefined ? "any" : { id };
  return requests.run({ to, preferred, asksAllNodes: true, repeatable: true, timeoutMs, signal }, async (attempt) => {
    // Waits for the response even after the attempt has ended, and then releases the snapshot. Otherwise the node would
    // keep the snapshot, and reject other backups.
    const response = await attempt.askWithoutAbort({ type: "take-snapshot" }, timeoutMs + PART_TIMEOUT_MS);
    if (attempt.hasEnded) leaderTracker.tell(attempt.url, { type: "release-snapshot", index: response.index });
    return { ...response, url: attempt.url };
  });
}

async function* readParts(
  { environment, requests }: BackupsOptions,
  { url, index, origin, total }: KeptSnapshot,
  leftMs: () => number,
  signal: AbortSignal | undefined,
): AsyncGenerator<BackupPart, void, undefined> {
  const parts = new ReadAhead(environment.clock, (offset) => {
    const limits = offset === null ? AHEAD : { maxFailures: MAX_PART_FAILURES, timeoutMs: leftMs() };
    return requests.run({ to: { url }, repeatable: true, ...limits, signal }, (attempt) =>
      attempt.ask({ type: "read-snapshot", index, offset }, PART_TIMEOUT_MS),
    );
  });
  let source: string | null = null;
  for (let offset = 0; offset < total;) {
    const chunks = await parts.read(offset);
    source ??= chunks.source;
    if (chunks.source !== source || !isNextPart(chunks, offset, total)) throw invalidResponse();
    const file = { total: origin.byteLength + total, index, url };
    const { bytes } = chunks;
    if (offset === 0) yield { ...file, bytes: new ByteWriter(0).raw(origin).raw(bytes).finish(), offset };
    else yield { ...file, bytes, offset: origin.byteLength + offset };
    offset += bytes.byteLength;
  }
}

/** Returns true if a response continues the snapshot at `offset`, and stays within the announced size. */
function isNextPart({ bytes, next, total }: SnapshotPart, offset: number, announced: number): boolean {
  const end = offset + bytes.byteLength;
  return total === announced && bytes.byteLength > 0 && end === (next ?? total) && end <= total;
}
