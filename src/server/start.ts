/**
 * Starts a node: locks its data directory, opens its identity, and begins a new run whenever it changes its cluster.
 */

import { sleep } from "../base/async/wait.ts";
import type { Disk, FolderLock } from "../base/environment.ts";
import type { ConclaveError } from "../base/errors.ts";
import type { ReplicatedState } from "../machine/index.ts";
import { fenceDisk, IdentityFile, retryReads, toDiskError, waitForDescriptors } from "../storage/index.ts";
import { ignoreErrors, normalizeUrl } from "../transport/actor-system/index.ts";
import { createClusterId } from "../transport/protocol/cluster-id.ts";
import { checkForceNewCluster, forceNewCluster } from "./membership/force-new-cluster.ts";
import { removedError } from "./membership/membership.ts";
import { prepareRestore, reportIfNotRestored, restoreBackup } from "./membership/restore.ts";
import { getInitialMembers, type NodeOptions, urlOf } from "./options.ts";
import { type NodeRun, type Restarts, type RunningNode, startRun, undoFirstStart } from "./run.ts";

/** The longest time that `settle` waits. After it, the program starts even if its node is not ready. */
const MAX_SETTLE_MS = 300_000;
const SETTLE_POLL_MS = 20;

export interface StartedNode extends RunningNode {
  /**
   * Waits until the node is ready, has reported that it has no leader, or leaves. This delays the program, because a
   * deployment without a readiness probe stops the old replicas as soon as the new programs respond.
   * @param awaitsReadiness the wait ends when this returns false. By default, only nodes with `discover` wait
   * @throws ConclaveError the failure of a node with `discover` that stops during the wait
   */
  settle(awaitsReadiness?: () => boolean): Promise<void>;
}

/**
 * Starts a node from parts that `join` or the command line has chosen and checked.
 *
 * @throws ConclaveError `DATA_LOCKED`, `DATA_FOREIGN`, `DATA_CORRUPT`, `DATA_TOO_NEW`, `DATA_TOO_OLD`, `DISK_FAILED`,
 * `DISK_FULL`, `ADDRESS_IN_USE`, `LISTEN_FAILED`, `REMOVED`, `WRONG_CLUSTER`, `DATA_ROLLED_BACK`, `DATA_COPIED`,
 * `ENTRIES_LOST`, `DIVERGED`, `CONFIG_INVALID`, `INVALID_ARGUMENT` if a new cluster cannot be forced, or a backup not be
 * restored
 */
export async function startNode(given: NodeOptions): Promise<StartedNode> {
  const onEvent = ignoreErrors(given.onEvent);
  let isRunning = false;
  const givenDisk = given.shared?.disk ?? given.environment.disk;
  const lock = await createAndLockFolder(givenDisk, given.dataDir);
  const fenced = fenceDisk(givenDisk, lock, given.dataDir);
  const disk = waitForDescriptors(retryReads(fenced, given.environment.clock), {
    clock: given.environment.clock,
    canWait: () => isRunning,
    onWaiting: (isWaiting) => onEvent({ type: isWaiting ? "too-many-open-files" : "can-open-files" }),
  });
  /** Collects the failures of a node with `discover` until `settle` ends, which then throws the first failure. */
  let startFailures: ConclaveError[] | null = given.discovery === undefined ? null : [];
  const onFatal = (error: ConclaveError): void => void (startFailures?.push(error) ?? given.onFatal(error));
  const space = givenDisk.space?.bind(givenDisk);
  const ownEnvironment = { ...given.environment, disk: { ...disk, ...(space && { space }) } };
  let options: NodeOptions = { ...given, environment: ownEnvironment, onEvent, onFatal };
  const { environment, dataDir: folder, cluster, id, forceNewCluster: confirmation } = options;
  const { clock, random } = environment;
  try {
    if (options.checkData !== undefined) await options.checkData(disk, folder);
    if (confirmation !== undefined) await checkForceNewCluster(disk, folder, id, confirmation);
    const identity = await IdentityFile.open(
      environment,
      folder,
      cluster,
      id,
      getInitialMembers(options),
      urlOf(options),
    );
    if (identity.isRemoved) throw removedError(id);
    const isForced = confirmation !== undefined || (given.shared?.needsNewGeneration && identity.clusterId !== null);
    if (isForced) options.onEvent(await forceNewCluster(options, identity, urlOf(options)));
    if (identity.failure !== null) throw identity.failure;
    options = await prepareRestore(options, identity);
    const priority = options.members.find((member) => member.id === id)?.priority ?? 0;
    const own = { id, url: normalizeUrl(urlOf(options)), priority };
    /** The state of a restored backup, from which the next run starts. */
    let restored: ReplicatedState | undefined;
    const restore = async (file: string): Promise<void> => {
      const { event, replicated } = await restoreBackup(
        options,
        identity,
        own,
        file,
        given.shared && given.environment.disk,
      );
      restored = replicated;
      onEvent(event);
    };
    const startNextRun = (): Promise<NodeRun> => {
      const replicated = restored;
      restored = undefined;
      return startRun(options, identity, restarts, lock, replicated);
    };
    const foundAlone = (): Promise<void> =>
      options.restore === undefined ? identity.found(createClusterId(random, [own]), own) : restore(options.restore);
    if (identity.clusterId === null && identity.initialMembers.length === 1) {
      await foundAlone().catch(undoFirstStart(identity));
    }
    let isClosed = false;
    let isLeaving = false;
    let restart: Promise<void> | null = null;
    const restartAfter = (change: () => Promise<void>): void => {
      if (isClosed) return;
      restart ??= change()
        .then(async () => {
          running = await startNextRun();
          if (isLeaving) void running.leave();
        })
        .catch(options.onFatal)
        .finally(() => {
          restart = null;
        });
    };
    const restarts: Restarts = {
      joinExisting: (newId) =>
        restartAfter(async () => {
          await running.close();
          const { term, lastIndex } = running.status();
          // Checks again that the node has no term and no entry, because it could still vote until it was closed.
          if (term === 0 && lastIndex === 0) await identity.joinExisting(newId);
          reportIfNotRestored(options, newId);
        }),
      restore: (file) =>
        restartAfter(async () => {
          running.stop();
          await restore(file);
          await running.close();
        }),
      foundCluster: () =>
        restartAfter(async () => {
          // The old run keeps listening during a restore, so that a second `conclave bootstrap` finds it, and is
          // rejected.
          running.stop();
          await identity.flush();
          try {
            if (identity.clusterId === null) await foundAlone();
          } finally {
            await running.close();
          }
        }),
      forceCluster: () =>
        restartAfter(async () => {
          await running.close();
          onEvent(await forceNewCluster(options, identity, own.url, running.replicated));
        }),
    };
    let running = await startNextRun();
    isRunning = true;
    const leave = async (): Promise<void> => {
      isLeaving = true;
      await restart;
      const run = running;
      await run.leave();
      // Leaves again, because the node has started or joined a cluster in the meantime.
      if (restart !== null || running !== run) await leave();
    };
    const close = async (): Promise<void> => {
      if (isClosed) return;
      isClosed = true;
      isRunning = false;
      try {
        await restart;
        await running.leave();
        await running.close();
      } finally {
        await lock.release();
      }
    };
    return {
      status: () => running.status(),
      whyNotReady: () => running.whyNotReady(),
      keepsVote: () => running.keepsVote(),
      settle: async (awaitsReadiness = () => options.discovery !== undefined) => {
        const endMs = clock.nowMs() + MAX_SETTLE_MS;
        const isSettling = (): boolean => awaitsReadiness() && (restart !== null || !running.hasSettled());
        while (clock.nowMs() < endMs && !isLeaving && isSettling()) await sleep(clock, SETTLE_POLL_MS);
        if (startFailures !== null && !isClosed && restart === null && running.status().role === "stopped") {
          // Closes the node first, because it reports some failures only after it has recorded them on disk.
          await close().catch(() => {});
          throw startFailures[0];
        }
        startFailures = null;
      },
      leave,
      close,
    };
  } catch (error) {
    await lock.release();
    throw error;
  }
}

export async function createAndLockFolder(disk: Disk, folder: string): Promise<FolderLock> {
  try {
    await disk.makeFolder(folder);
    return await disk.lock(folder);
  } catch (error) {
    throw toDiskError(error, `The data directory ${folder} can't be used`);
  }
}
