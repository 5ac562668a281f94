/**
 * The work that the holder of the lock does on the thread of its node: the node, its writes and heartbeats, its
 * connections to other processes, and the outbox. This work continues while the program blocks its own thread.
 */

import { onAbort } from "../../base/async/abort.ts";
import { retryUntilAvailable } from "../../base/async/retry.ts";
import { type SentError, toSentError } from "../../base/async/thread-bridge.ts";
import type { Timer } from "../../base/environment.ts";
import { OWN_REQUEST } from "../../client/call.ts";
import type { Client } from "../../features/client.ts";
import { startOnThisThread } from "../../join/embedded-node.ts";
import type { Deployment, EmbeddedNode, EmbeddedNodeOptions } from "../../join/node-interface.ts";
import { createClient } from "../../join/takeover/client.ts";
import { listenerOf } from "../../join/warnings.ts";
import type { Loopback } from "../../os/network/loopback.ts";
import type { NodeEvent } from "../../server/index.ts";
import { Barrier } from "./barrier.ts";
import { MAX_FAILING_MS } from "./connection.ts";
import { offerDirectLinks } from "./direct.ts";
import { TableDisk } from "./disk.ts";
import type { DriverData } from "./driver.ts";
import { Epoch } from "./epoch.ts";
import { MessageTable } from "./messages.ts";
import { Mover } from "./mover.ts";
import { OutboxTable } from "./outbox.ts";
import { TableNetwork } from "./table-network.ts";
import type { Fence, PostgresTables } from "./tables.ts";

/** The functions among these options run on the program's thread, even if the node has its own thread. */
export interface HolderOptions {
  readonly driver: DriverData;
  /** The name of the schema, without SQL quotes. */
  readonly schema: string;
  /** See `HeldDatabaseLock`. */
  readonly isRecovery: boolean;
  readonly graceMs: number;
  /** Null if the node listens only in the database. For `url`, see `DirectPort`. */
  readonly direct: { readonly url: string | null } | null;
  /**
   * Takes the lock over from the program's thread, which renews it until then, because a thread can take long to start.
   */
  takeEpoch(): Promise<Fence>;
  /** Resolves when the process no longer wants to hold the lock. */
  untilClosing(): Promise<void>;
  /** See `Epoch.settle`. */
  onSettled(): void;
  /** See `Epoch.startSilenceMs`. */
  onLost(startSilenceMs: number | null): void;
  /** See `DatabaseConnection.failure`. */
  onDatabaseFailure(failure: SentError | null): void;
}

/** @param tables the tables of the program's thread, which the node uses if it has no thread of its own */
export const shapeOf = (tables: PostgresTables): Deployment<HolderOptions> => ({
  threadFile: "backends/postgres/conclave-postgres-thread.ts",
  obstacle: tables.driver.isCopyable ? undefined : "its pool has a function of the program, or another driver",
  start: (given, loopback, onTurn) => startHolder(tables, given, loopback, onTurn),
});

/** Starts the node, and publishes its address. Releases the lock if that fails, or when the node is closed. */
export async function startHolder(
  tables: PostgresTables,
  given: EmbeddedNodeOptions<HolderOptions>,
  loopback: Loopback,
  onTurn?: () => void,
): Promise<EmbeddedNode> {
  const { options, hooks, environment } = given;
  const { direct } = options;
  const stopped = new AbortController();
  let reportCutOff = (_isCutOff: boolean): void => {};
  let cutOffTimer: Timer | null = null;
  tables.connection.onFailure = (failure) => {
    options.onDatabaseFailure(failure && toSentError(failure));
    if (failure === null) {
      cutOffTimer?.cancel();
      cutOffTimer = null;
      reportCutOff(false);
    } else if (!stopped.signal.aborted) {
      cutOffTimer ??= environment.clock.setTimer(MAX_FAILING_MS, () => reportCutOff(true));
    }
  };
  const closing = new AbortController();
  void options.untilClosing().then(() => closing.abort());
  const fence = await options.takeEpoch();
  const epoch = Epoch.resume(tables, environment.clock, fence, closing.signal);
  const stopReporting = onAbort(epoch.lost, () => options.onLost(epoch.startSilenceMs));
  tables.connection.graceMs = options.graceMs;
  // Separate connections, so that messages do not wait for the flush of a write, and so that neither waits while a
  // transaction of the program has locked the outbox.
  const forMessages = tables.connectAgain();
  const forOutbox = tables.connectAgain();
  const tableNetwork = new TableNetwork(new MessageTable(forMessages, tables.schema, environment.clock), environment);
  const port = direct && { network: environment.network, url: direct.url, id: environment.random.id() };
  const onEvent = (event: NodeEvent): void => {
    if (event.type === "recovered") epoch.write({ type: "begin", lastIndex: event.lastIndex }).catch(() => {});
    if (direct !== null || (event.type !== "listening" && event.type !== "plain-text-accepted"))
      listenerOf(options)(event);
  };
  let node: EmbeddedNode | undefined;
  let forMover: Client | undefined;
  const outbox = new OutboxTable({ connection: forOutbox, schema: tables.schema });
  const mover = new Mover(outbox, environment.clock, fence.holder);
  const { prepare } = new Barrier(outbox, mover, environment.clock, stopped.signal);
  /** Ends the start when the node has applied its log, which is the case once it serves a read of any key. */
  const settle = async (client: Client): Promise<void> => {
    const { signal } = stopped;
    await retryUntilAvailable(environment, () => client.get("started", { ...OWN_REQUEST, signal }), signal);
    await epoch.settle();
    options.onSettled();
    tables.connection.graceMs = 0;
  };
  const close = async (): Promise<void> => {
    try {
      stopped.abort();
      cutOffTimer?.cancel();
      await Promise.all([forMover?.close(), forOutbox.close()]);
      await node?.close();
    } finally {
      stopReporting();
      tables.connection.graceMs = 0;
      await epoch.release();
    }
  };
  try {
    const disk = await TableDisk.open(epoch, environment.clock);
    const { confirm } = epoch;
    const onCutOff = (listener: typeof reportCutOff): void => {
      reportCutOff = listener;
    };
    const needsNewGeneration = options.isRecovery;
    const shared = { disk, folder: options.dataDir, needsNewGeneration, confirm, onCutOff, prepare };
    const network = offerDirectLinks(tableNetwork, port);
    const parts = {
      options: { ...options, onEvent },
      hooks: { ...hooks, shared },
      environment: { ...environment, network },
    };
    node = await startOnThisThread({ ...given, ...parts }, loopback, onTurn);
    await epoch.write({ type: "publish", url: tableNetwork.address });
    for (const connection of [forMessages, forOutbox]) void epoch.keepAtPrimary(connection, stopped.signal);
    const route = { network: node.network, explain: () => "", obstacle: null };
    forMover = createClient(route, { ...environment, processName: undefined }, {});
    forOutbox.listen(tables.schema, () => mover.wake());
    void mover.run(forMover, stopped.signal);
    settle(forMover).catch(() => {}); // It fails only if the node stops.
    return { ...node, close };
  } catch (error) {
    await close();
    throw error;
  }
}
