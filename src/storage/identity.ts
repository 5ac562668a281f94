/**
 * The identity of a node, in `identity.json`: which node of which cluster owns the data directory, and which
 * incarnations of the other members it knows.
 *
 * An incarnation is a random id of a node's data. A node that has lost its disk returns under the same name with
 * another incarnation, and is not mistaken for the node that has voted before (rethinkdb#5289).
 *
 * The format version in this file applies to the whole data directory: it also covers the names of the files, and files
 * without content.
 */

import * as v from "valibot";
import { crc32 } from "../base/codec/crc32.ts";
import type { Disk, Environment } from "../base/environment.ts";
import { ConclaveError, hasCode } from "../base/errors.ts";
import {
  checkVersion,
  DAMAGE_ADVICE,
  dataError,
  isNotFoundError,
  missingFileError,
  readFile,
  replaceFile,
  toDiskError,
} from "./files.ts";
import {
  NOTHING_OBSERVED,
  type Observation,
  type ObservedMember,
  readObservation,
  writeObservation,
} from "./observed-members.ts";
import { snapshotIndexes } from "./snapshot-store.ts";
import { type SegmentRecord, segmentNumbers } from "./wal-format.ts";

const FILE = "identity.json";
const FORMAT_VERSION = 1;
const FAILURE_CODES = ["WRONG_CLUSTER", "DATA_ROLLED_BACK", "DATA_COPIED", "ENTRIES_LOST"] as const;

const identitySchema = v.strictObject({
  version: v.literal(FORMAT_VERSION),
  cluster: v.string(),
  node: v.string(),
  incarnation: v.string(),
  /** Tells clusters of the same name apart. Null until this node has founded or joined one. */
  clusterId: v.nullable(v.string()),
  /**
   * Id, URL and priority of the members with which the cluster started; none if this node joins an existing cluster.
   */
  initialMembers: v.array(v.tuple([v.string(), v.string(), v.number()])),
  /** The most recent URL of this node. A node that is not in the configuration finds it here at its next start. */
  url: v.nullable(v.string()),
  /** Whether every other member has registered this incarnation. */
  admitted: v.boolean(),
  /** Whether this node was removed from the cluster. It must not start again with this data. */
  removed: v.boolean(),
  /** See `SegmentRecord`. */
  newestSegment: v.number(),
  /** Why this node has stopped for good: it has proof that its data is wrong. */
  failure: v.nullable(v.strictObject({ code: v.picklist(FAILURE_CODES), message: v.string() })),
  /** Id and incarnation of the other members, as registered at the first contact. */
  members: v.array(v.tuple([v.string(), v.string()])),
  /** The CRC of the other fields. */
  checksum: v.number(),
});

type Stored = v.InferOutput<typeof identitySchema>;

export type NodeFailure = NonNullable<Stored["failure"]>;

export type NodeIdentity = Pick<
  Stored,
  "cluster" | "clusterId" | "node" | "incarnation" | "url" | "admitted" | "removed" | "newestSegment"
>;

/** A member with which the cluster starts. */
export interface InitialMember {
  readonly id: string;
  readonly url: string;
  readonly priority: number;
}

/** A new cluster that starts from the data of one node, or from a backup. That node is its only member. */
export interface NewCluster {
  readonly clusterId: string;
  readonly incarnation: string;
  readonly member: InitialMember;
  /** Whether the node is allowed to vote and lead at once, see `Raft.isAdmitted`. */
  readonly admitted: boolean;
}

/**
 * Reads the identity of a node without starting it. Returns null if the folder belongs to no node.
 *
 * @throws ConclaveError `DATA_CORRUPT`, `DATA_TOO_NEW`, `DISK_FAILED`
 */
export async function readIdentity(disk: Disk, folder: string): Promise<NodeIdentity | null> {
  const stored = await readStored(disk, folder);
  if (stored === null) return null;
  const { cluster, clusterId, node, incarnation, url, admitted, removed, newestSegment } = stored;
  return { cluster, clusterId, node, incarnation, url, admitted, removed, newestSegment };
}

/** Like `readIdentity`, and also returns null if there is no such folder. */
export async function findIdentity(disk: Disk, folder: string): Promise<NodeIdentity | null> {
  const hasData = await isNodeFolder(disk, folder).catch((error: unknown) => {
    if (isNotFoundError(error)) return false;
    throw toDiskError(error, `${folder} can't be read`);
  });
  return hasData ? readIdentity(disk, folder) : null;
}

/**
 * Returns the name of the cluster in an identity file, for a process that has no lock on the data. Returns null if the
 * file is missing or damaged, which the start of the node then handles.
 */
export async function peekClusterName(read: (file: string) => Promise<Uint8Array | null>): Promise<string | null> {
  const bytes = await read(FILE);
  try {
    return bytes === null ? null : decode(bytes).cluster;
  } catch {
    return null;
  }
}

/** Returns the error for a process whose cluster name differs from the name in its data. */
export const otherNameError = (place: string, kind: string, stored: string, given: string): ConclaveError =>
  new ConclaveError(
    "DATA_FOREIGN",
    `${place} holds the data of the cluster "${stored}", but this process has the cluster name "${given}". To use this ` +
      `data, set \`cluster\` to "${stored}" in the options of join or in the configuration. To rename the cluster, save a ` +
      `backup under the old name, and restore it with the new name and an empty ${kind}.`,
  );

/** Whether a folder holds data of a node, intact or not. */
export async function isNodeFolder(disk: Disk, folder: string): Promise<boolean> {
  const names = await disk.list(folder);
  return names.includes(FILE) || hasLogOrSnapshot(names);
}

const hasLogOrSnapshot = (names: readonly string[]): boolean =>
  segmentNumbers(names).length > 0 || snapshotIndexes(names).length > 0;

/** The salt of checksums in snapshots, which the members of a cluster exchange. */
export const clusterSaltOf = ({ cluster }: Pick<NodeIdentity, "cluster">): number => crc32(cluster);

/** The salt of checksums in the log, which is valid on one node only. */
export const nodeSaltOf = ({ incarnation }: Pick<NodeIdentity, "incarnation">): number => crc32(incarnation);

async function readStored(disk: Disk, folder: string): Promise<Stored | null> {
  const path = `${folder}/${FILE}`;
  let bytes: Uint8Array;
  try {
    const names = await disk.list(folder);
    if (!names.includes(FILE)) {
      if (!hasLogOrSnapshot(names)) return null;
      throw missingFileError(path);
    }
    bytes = await readFile(disk, path);
  } catch (error) {
    throw toDiskError(error, `${folder} can't be read`);
  }
  try {
    return decode(bytes);
  } catch (error) {
    throw dataError(path, 0, error, DAMAGE_ADVICE);
  }
}

export class IdentityFile implements SegmentRecord {
  readonly #disk: Disk;
  readonly #folder: string;
  /** The durable content of the file. */
  #stored: Stored;
  #observation = NOTHING_OBSERVED;
  /** Changes are written one after the other. */
  #writing: Promise<void> = Promise.resolve();
  /** Whether `open` has created the file. */
  #isNew = false;

  private constructor(disk: Disk, folder: string, stored: Stored) {
    this.#disk = disk;
    this.#folder = folder;
    this.#stored = stored;
  }

  /**
   * Opens the identity in a folder, or creates one in an empty folder.
   *
   * @param initialMembers the members with which the cluster starts; none if this node joins an existing cluster. Only the
   *   first start stores them: with other members at a later start, majorities might not overlap
   * @param url where other members reach this node from now on
   *
   * @throws ConclaveError `DATA_FOREIGN` if the folder belongs to another node or cluster, `DATA_CORRUPT`, `DATA_TOO_NEW`, `DISK_FULL`,
   * `DISK_FAILED`
   */
  static async open(
    { disk, random }: Pick<Environment, "disk" | "random">,
    folder: string,
    cluster: string,
    node: string,
    initialMembers: readonly InitialMember[],
    url: string | null = null,
  ): Promise<IdentityFile> {
    const stored = await readStored(disk, folder);
    if (stored === null) {
      const identity = new IdentityFile(disk, folder, {
        version: FORMAT_VERSION,
        cluster,
        clusterId: null,
        node,
        incarnation: random.id(),
        initialMembers: initialMembers.map(({ id, url, priority }) => [id, url, priority]),
        url,
        admitted: false,
        removed: false,
        newestSegment: 0,
        failure: null,
        members: [],
        checksum: 0,
      });
      await identity.#change({});
      identity.#isNew = true;
      return identity;
    }
    if (stored.cluster !== cluster && stored.node === node) {
      throw otherNameError(folder, "data directory", stored.cluster, cluster);
    }
    if (stored.node !== node) {
      throw new ConclaveError(
        "DATA_FOREIGN",
        `${folder} holds the data of node ${stored.node} of cluster ${stored.cluster}, not of node ${node} of cluster ` +
          `${cluster}. Start ${node} with its own data directory.`,
      );
    }
    const identity = new IdentityFile(disk, folder, stored);
    identity.#observation = await readObservation({ disk, folder, salt: identity.salt });
    if (url !== null && url !== stored.url) await identity.#change({ url });
    return identity;
  }

  /** Deletes the identity file if `open` has created it, and there is no data yet. Undoes a failed first start. */
  async removeIfNew(): Promise<void> {
    if (!this.#isNew || hasLogOrSnapshot(await this.#disk.list(this.#folder))) return;
    await this.#disk.remove(`${this.#folder}/${FILE}`);
  }

  get newestSegment(): number {
    return this.#stored.newestSegment;
  }

  async storeNewestSegment(newestSegment: number): Promise<void> {
    await this.#change({ newestSegment });
  }

  get files(): string[] {
    return [FILE];
  }

  get incarnation(): string {
    return this.#stored.incarnation;
  }

  /** See `clusterSaltOf`. */
  get clusterSalt(): number {
    return clusterSaltOf(this.#stored);
  }

  /** See `nodeSaltOf`. */
  get salt(): number {
    return nodeSaltOf(this.#stored);
  }

  /**
   * Stores the incarnation of a member durably, unless one is stored already. Returns whether the stored incarnation
   * equals `incarnation`.
   * @throws ConclaveError `DISK_FULL`, after which it can be called again; `DISK_FAILED`
   */
  async registerMember(member: string, incarnation: string): Promise<boolean> {
    if (this.incarnationOf(member) === null) {
      await this.#change(({ members }) =>
        members.some(([id]) => id === member) ? null : { members: [...members, [member, incarnation]] },
      );
    }
    return this.incarnationOf(member) === incarnation;
  }

  /** The registered incarnation of a member; null if there is none. */
  incarnationOf(member: string): string | null {
    return this.#stored.members.find(([id]) => id === member)?.[1] ?? null;
  }

  get observed(): readonly ObservedMember[] {
    return this.#observation.members;
  }

  /** Stores the watermarks of the other members durably. @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  storeObserved(members: readonly ObservedMember[]): Promise<void> {
    return this.#observe({ members });
  }

  /** See `server/requests/provisional-renewals.ts`. */
  get provisional(): Observation["provisional"] {
    return this.#observation.provisional;
  }

  /** @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  storeProvisional(provisional: Observation["provisional"]): Promise<void> {
    return this.#observe({ provisional });
  }

  async #observe(change: Partial<Observation>): Promise<void> {
    await this.#write(async () => {
      const observation = { ...this.#observation, ...change, sequence: this.#observation.sequence + 1 };
      await writeObservation({ disk: this.#disk, folder: this.#folder, salt: this.salt }, observation);
      this.#observation = observation;
    });
  }

  /** The members with which the cluster started. */
  get initialMembers(): readonly InitialMember[] {
    return this.#stored.initialMembers.map(([id, url, priority]) => ({ id, url, priority }));
  }

  /** Null until this node has founded or joined a cluster. */
  get clusterId(): string | null {
    return this.#stored.clusterId;
  }

  /** Stores the id of the cluster that this node starts or joins. Does nothing if the node has a cluster id already. */
  async adoptClusterId(clusterId: string): Promise<void> {
    await this.#change((stored) => (stored.clusterId === null ? { clusterId } : null));
  }

  /** Makes this node the only member of a new cluster, in one write. Does nothing if it has a cluster. */
  async found(clusterId: string, { id, url, priority }: InitialMember): Promise<void> {
    await this.#change((stored) =>
      stored.clusterId === null ? { clusterId, initialMembers: [[id, url, priority]] } : null,
    );
  }

  /**
   * Replaces the initial members. That is safe only while the node has no cluster, and so has no votes and no entries.
   */
  async repeatFirstStart(members: readonly InitialMember[]): Promise<void> {
    await this.#change({ initialMembers: members.map(({ id, url, priority }) => [id, url, priority]) });
  }

  /** Makes this node the first member of a new cluster. It must not have voted yet, nor have log entries. */
  async bootstrap(clusterId: string): Promise<void> {
    const { node, initialMembers } = this.#stored;
    const own = initialMembers.filter(([id]) => id === node);
    await this.#change({ clusterId, initialMembers: own, admitted: initialMembers.length === 1 });
  }

  /** Lets this node join a cluster that exists already. The node must not have voted yet, nor have log entries. */
  async joinExisting(clusterId: string): Promise<void> {
    await this.#change({ clusterId, initialMembers: [], members: [], admitted: false });
  }

  /** Makes this node the only member of a new cluster, with a new incarnation. */
  async forceNewCluster({ clusterId, incarnation, member, admitted }: NewCluster): Promise<void> {
    const { id, url, priority } = member;
    const initialMembers: Stored["initialMembers"] = [[id, url, priority]];
    await this.#change({
      clusterId,
      incarnation,
      initialMembers,
      admitted,
      newestSegment: 0,
      members: [],
      failure: null,
    });
    // The stored watermarks are no longer valid, because their files have the salt of the old incarnation.
    this.#observation = NOTHING_OBSERVED;
  }

  /** Whether this node was removed from the cluster. */
  get isRemoved(): boolean {
    return this.#stored.removed;
  }

  /** @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  async markRemoved(): Promise<void> {
    await this.#change({ removed: true });
  }

  /** The error with which this node has stopped for good. It must not start again with this data. */
  get failure(): ConclaveError | null {
    const { failure } = this.#stored;
    return failure === null ? null : new ConclaveError(failure.code, failure.message);
  }

  /** @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  async markFailed(failure: NodeFailure): Promise<void> {
    await this.#change({ failure });
  }

  /** Whether every other member has registered this incarnation. */
  get isAdmitted(): boolean {
    return this.#stored.admitted;
  }

  /** @throws ConclaveError `DISK_FULL`, `DISK_FAILED` */
  async markAdmitted(): Promise<void> {
    await this.#change({ admitted: true });
  }

  /** Resolves once no write is in progress. */
  async flush(): Promise<void> {
    await this.#writing.catch(() => {}); // The caller of the failed write has received the error.
  }

  /** Writes new values of some fields; a function may return null to write nothing. */
  #change(changes: Partial<Stored> | ((stored: Stored) => Partial<Stored> | null)): Promise<void> {
    return this.#write(async () => {
      const changed = typeof changes === "function" ? changes(this.#stored) : changes;
      if (changed === null) return;
      const stored = { ...this.#stored, ...changed };
      const path = `${this.#folder}/${FILE}`;
      try {
        await replaceFile(this.#disk, path, encode(stored));
      } catch (error) {
        throw toDiskError(error, `${path} can't be written`);
      }
      this.#stored = stored;
    });
  }

  #write(write: () => Promise<void>): Promise<void> {
    const written = this.#writing.then(write);
    // Later changes are possible after DISK_FULL. After any other failure, the content of the disk is uncertain.
    this.#writing = written.catch((error: unknown) => {
      if (!hasCode(error, "DISK_FULL")) throw error;
    });
    this.#writing.catch(() => {});
    return written;
  }
}

const encode = (stored: Stored): Uint8Array =>
  new TextEncoder().encode(`${JSON.stringify({ ...stored, checksum: checksumOf(stored) }, null, 2)}\n`);

/** @throws Error if the bytes are damaged, or as `checkVersion` does */
function decode(bytes: Uint8Array): Stored {
  const content: unknown = JSON.parse(new TextDecoder().decode(bytes));
  const { version, checksum } = v.parse(v.looseObject({ version: v.number(), checksum: v.number() }), content);
  // Checks the checksum, because a damaged incarnation would make the log unreadable, and this node unknown to the
  // members.
  if (checksum !== checksumOf(Object(content))) throw new Error("the checksum does not match");
  checkVersion(version, FORMAT_VERSION);
  return v.parse(identitySchema, content);
}

const checksumOf = ({ checksum: _, ...fields }: { readonly checksum: number }): number =>
  crc32(
    JSON.stringify(
      Object.entries(fields)
        .sort(([a], [b]) => (a < b ? -1 : 1))
        .map(([, value]) => value),
    ),
  );
