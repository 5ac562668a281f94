/** Snapshots that are kept for clients while they read them as a backup. */

import { busy, ConclaveError, hasCode, messageOf } from "../../base/errors.ts";
import {
  type BackupReader,
  encodeBackupHeader,
  type SnapshotInfo,
  type SnapshotStore,
  totalBytesOf,
} from "../../storage/index.ts";
import type { Peer, Responder } from "../../transport/actor-system/index.ts";
import type { NodeResponse } from "../../transport/protocol/node.ts";
import { PartCursor, type SnapshotPart } from "../../transport/protocol/snapshot-parts.ts";
import type { NodeContext } from "../context.ts";

/** The maximum number of snapshots that are kept for clients at a time. */
const MAX_BACKUPS = 2;
const RETRY_MS = 1_000;
/** How long a snapshot is kept for a process that is connected, and has read a part of it. */
const MAX_IDLE_MS = 600_000;
/**
 * How long a snapshot is kept for a process that has read nothing yet, or has lost its connection, and so may have
 * given up.
 */
const MAX_SILENT_MS = 30_000;

type Reader = Pick<BackupReader, "info" | "read">;

interface ServedSnapshot {
  /** The id of the process, by which it is recognized if it reconnects. */
  readonly process: string | null;
  /** The connection of the most recent request; null if it is lost. */
  peer: Peer | null;
  /** Null until the snapshot is written. */
  info: SnapshotInfo | null;
  /** Null until the size of the backup is known. */
  reader: Reader | null;
  readonly cursor: PartCursor;
  expiresAt: number;
}

type ServedSnapshotsContext = Pick<NodeContext, "clock" | "cluster"> & {
  readonly identity: Pick<NodeContext["identity"], "clusterId">;
  readonly actor: Pick<NodeContext["actor"], "watch">;
  readonly replicated: Pick<NodeContext["replicated"], "appliedIndex">;
  readonly store: Pick<SnapshotStore, "latest"> & {
    readonly payloads: Pick<SnapshotStore["payloads"], "needsRewrite">;
  };
};

export interface SnapshotReader {
  /** Writes a snapshot of this moment or later. @throws ConclaveError */
  write(): Promise<SnapshotInfo>;
  /** @throws ConclaveError */
  open(info: SnapshotInfo): Promise<Reader>;
  readonly maxPartBytes: number;
}

export class ServedSnapshots {
  readonly #context: ServedSnapshotsContext;
  readonly #snapshots: SnapshotReader;
  readonly #backups = new Set<ServedSnapshot>();

  constructor(context: ServedSnapshotsContext, snapshots: SnapshotReader) {
    this.#context = context;
    this.#snapshots = snapshots;
  }

  /** The indexes of the snapshots that must not be removed. */
  get held(): number[] {
    return [...this.#backups].flatMap(({ info }) => info?.index ?? []);
  }

  /** Responds with a snapshot of this moment or later, and keeps it for the process. */
  begin(peer: Peer | null, responder: Responder<NodeResponse>): void {
    const process = processOf(peer);
    // Drops the requests of this client whose connection was lost, because the client now starts again.
    for (const backup of this.#backups) {
      if (backup.process === process && backup.peer === null) this.#backups.delete(backup);
    }
    this.removeExpired();
    if (this.#backups.size >= MAX_BACKUPS) {
      responder.fail(busy(`${MAX_BACKUPS} backups are in progress, which is the maximum.`, RETRY_MS));
      return;
    }
    const backup: ServedSnapshot = {
      process,
      peer,
      info: null,
      reader: null,
      cursor: new PartCursor(),
      expiresAt: this.#after(MAX_IDLE_MS),
    };
    this.#backups.add(backup);
    if (peer !== null) this.#context.actor.watch(peer);
    this.#open(backup).then(responder.ok, (error: unknown) => {
      this.#backups.delete(backup);
      // A snapshot that has turned out to be damaged is being replaced, so the next attempt can succeed.
      if (hasCode(error, "COMPACTED")) responder.fail(busy(error.message, 0));
      else responder.fail(error instanceof ConclaveError ? error : new ConclaveError("DISK_FAILED", messageOf(error)));
    });
  }

  async #open(backup: ServedSnapshot): Promise<NodeResponse> {
    const { store, replicated, cluster, identity, clock } = this.#context;
    const { latest } = store;
    const isCurrent = latest !== null && latest.index >= replicated.appliedIndex && !store.payloads.needsRewrite;
    backup.info = isCurrent ? latest : await this.#snapshots.write();
    const origin = encodeBackupHeader({ cluster, clusterId: identity.clusterId ?? "", savedAt: clock.timeMs() });
    backup.reader = await this.#snapshots.open(backup.info);
    backup.expiresAt = this.#after(MAX_SILENT_MS);
    return { type: "snapshot", index: backup.info.index, total: totalBytesOf(backup.reader.info), origin };
  }

  /** Responds with the next part of a backup. @throws ConclaveError `COMPACTED`, `BUSY` */
  read(index: number, offset: number | null, peer: Peer | null, responder: Responder<NodeResponse>): void {
    const backup = this.#find(index, peer);
    if (backup?.reader == null) {
      throw new ConclaveError("COMPACTED", `The snapshot at index ${index} is not kept any more. Start a new backup.`);
    }
    const { reader, cursor } = backup;
    backup.expiresAt = this.#after(MAX_IDLE_MS);
    if (peer !== null && backup.peer !== peer) this.#context.actor.watch(peer);
    backup.peer = peer;
    cursor.read(offset, (start) => this.#readPart(reader, start)).then(responder.ok, responder.fail);
  }

  async #readPart(reader: Reader, offset: number): Promise<SnapshotPart> {
    const bytes = await reader.read(offset, this.#snapshots.maxPartBytes);
    const { info } = reader;
    const total = totalBytesOf(info);
    const end = offset + bytes.byteLength;
    return {
      type: "chunks",
      bytes,
      next: end < total ? end : null,
      total,
      source: `${info.checksum}`,
      fileBytes: info.bytes,
    };
  }

  release(index: number, peer: Peer): void {
    const backup = this.#find(index, peer);
    if (backup !== undefined) this.#backups.delete(backup);
  }

  handleLinkLost(peer: Peer): void {
    for (const backup of this.#backups) {
      if (backup.peer !== peer) continue;
      backup.peer = null;
      backup.expiresAt = this.#after(MAX_SILENT_MS);
    }
  }

  removeExpired(): void {
    const nowMs = this.#context.clock.nowMs();
    for (const backup of this.#backups) if (backup.expiresAt <= nowMs) this.#backups.delete(backup);
  }

  #find(index: number, peer: Peer | null): ServedSnapshot | undefined {
    const process = processOf(peer);
    return [...this.#backups].find((backup) => backup.reader?.info.index === index && backup.process === process);
  }

  #after(ms: number): number {
    return this.#context.clock.nowMs() + ms;
  }
}

const processOf = (peer: Peer | null): string | null => peer?.hello.process ?? null;
