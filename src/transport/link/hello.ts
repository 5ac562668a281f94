/**
 * The hello: the first message of each side of a link.
 *
 * It is a list of fields, each a tag (u8), a length (u16) and a value. Its sender is not authenticated yet, so decoding
 * takes linear time and memory. Fields with unknown tags are skipped: later versions of the protocol can add some.
 */

import { ByteReader, ByteWriter, decodeText, encodeText } from "../../base/codec/bytes.ts";
import { ownField } from "../../base/own-fields.ts";
import { CloseCode, type LinkRejection } from "./close.ts";

/**
 * The cluster versions that this release supports. One number covers the messages, the stored formats and the rules of
 * all commands, see `machine/cluster-version.ts`. `lowest` only limits to which processes this release connects: it
 * opens the stored data of all earlier versions.
 */
export const CLUSTER_VERSIONS: VersionRange = { lowest: 1, highest: 2 };
const MAX_TEXT_CHARS = 255;
/** The tag and the length of a field. */
const FIELD_HEADER_BYTES = 3;

export interface VersionRange {
  readonly lowest: number;
  readonly highest: number;
}

/**
 * The term, and the term and index of the last entry, that a node has stored on its disk. Other nodes use it to detect
 * a disk that was rolled back, see `server/membership/watermarks.ts`.
 */
export type Watermark = readonly [term: number, entryTerm: number, entryIndex: number];

/**
 * The availability zone and the host of a replica, so that voters can be spread over them. The zone is empty if it is
 * not known.
 */
export interface Place {
  readonly zone: string;
  readonly host: string;
}

/** The information that each side of a link sends about itself. Each text has 1 to 255 characters. */
export interface Hello {
  readonly versions: VersionRange;
  /** The capabilities of this process that others might lack, such as a backup to restore. The names have no spaces. */
  readonly features: readonly string[];
  /** The name of the cluster. Processes of different clusters do not connect. */
  readonly cluster: string;
  /** A random id of this run of the process. */
  readonly process: string;
  /** The name of the process: a node's id, or what the process does. */
  readonly name: string;
  /** A random id of the data directory, which changes if the data is lost. */
  readonly incarnation: string;
  /** The id of the cluster that the data belongs to; null for a process without data, or before it joins a cluster. */
  readonly clusterId: string | null;
  /** The term and the last entry with which a node has started; null for other processes. */
  readonly watermark: Watermark | null;
  /**
   * The largest quota that a node can hold, or a client whose process can take a shared node over. Missing if it has no
   * limit. See `server/quota-keeper.ts`.
   */
  readonly quotaBytes?: number;
  /** Where a replica runs. Missing for all processes without the option `discover`. */
  readonly place?: Place;
  /**
   * The `processName` of a client. A process that listens omits it, because it sends its hello to peers that have not
   * authenticated yet.
   */
  readonly processName?: string;
  /** The URL of the node that a client wants to reach through the process that it has dialed. See `relay.ts`. */
  readonly target?: string | undefined;
  /** True if a relay sends this hello for a client. The handshake then continues with a `Delegation`. */
  readonly isDelegated?: boolean;
  /** The address of the process, if it listens. */
  readonly url: string | null;
}

const Tag = {
  versions: 1,
  cluster: 2,
  process: 3,
  name: 4,
  incarnation: 5,
  clusterId: 6,
  url: 7,
  features: 8,
  watermark: 10,
  quotaBytes: 11,
  zone: 12,
  host: 13,
  processName: 14,
  target: 15,
  isDelegated: 16,
  /** Always the last field. */
  authentication: 9,
} as const;
const STRING_FIELDS = ["cluster", "process", "name", "incarnation", "clusterId", "url"] as const;

/** Matches every cluster: for a client that does not know the cluster's name. */
export const ANY_CLUSTER = "*";

export function encodeHello(hello: Hello): Uint8Array {
  const { lowest, highest } = hello.versions;
  const writer = new ByteWriter().u8(Tag.versions).u16(4).u16(lowest).u16(highest);
  const field = (tag: number, text: string): void => {
    const bytes = encodeText(text);
    writer.u8(tag).u16(bytes.byteLength).raw(bytes);
  };
  for (const name of STRING_FIELDS) if (hello[name] !== null) field(Tag[name], hello[name]);
  if (hello.features.length > 0) field(Tag.features, hello.features.join(" "));
  if (hello.watermark !== null) {
    const [term, entryTerm, entryIndex] = hello.watermark;
    const bytes = new ByteWriter().u53(term).u53(entryTerm).u53(entryIndex).finish();
    writer.u8(Tag.watermark).u16(bytes.byteLength).raw(bytes);
  }
  if (hello.quotaBytes !== undefined) writer.u8(Tag.quotaBytes).u16(8).u53(hello.quotaBytes);
  if (hello.place !== undefined) for (const name of ["zone", "host"] as const) field(Tag[name], hello.place[name]);
  if (hello.processName !== undefined) field(Tag.processName, hello.processName);
  const target = ownField(hello, "target");
  if (target !== undefined) field(Tag.target, target);
  if (ownField(hello, "isDelegated")) field(Tag.isDelegated, "");
  return writer.finish();
}

/** Appends the authentication data for the other side to an encoded hello. */
export function withAuthentication(hello: Uint8Array, data: Uint8Array): Uint8Array {
  if (data.byteLength === 0) return hello;
  const writer = new ByteWriter(hello.byteLength + FIELD_HEADER_BYTES + data.byteLength).raw(hello);
  return writer.u8(Tag.authentication).u16(data.byteLength).raw(data).finish();
}

/** The inverse of `withAuthentication`. */
export function splitAuthentication(bytes: Uint8Array): { readonly hello: Uint8Array; readonly data: Uint8Array } {
  const data = fieldsIn(bytes).get(Tag.authentication);
  if (data === undefined) return { hello: bytes, data: new Uint8Array(0) };
  return { hello: bytes.subarray(0, bytes.byteLength - FIELD_HEADER_BYTES - data.byteLength), data };
}

/** Returns `null` if the bytes are not a valid hello. */
export function decodeHello(bytes: Uint8Array): Hello | null {
  try {
    const fields = fieldsIn(bytes);
    const versions = new ByteReader(fields.get(Tag.versions) ?? new Uint8Array(0));
    const mark = new ByteReader(fields.get(Tag.watermark) ?? new Uint8Array(0));
    const quota = fields.get(Tag.quotaBytes);
    return {
      versions: { lowest: versions.u16(), highest: versions.u16() },
      features: fields.has(Tag.features) ? textIn(fields, Tag.features).split(" ") : [],
      cluster: textIn(fields, Tag.cluster),
      process: textIn(fields, Tag.process),
      // Logs show the name before the address, so it must not be able to continue like "at 192.0.2.1".
      name: textIn(fields, Tag.name).replace(/\s/g, "_"),
      incarnation: textIn(fields, Tag.incarnation),
      clusterId: fields.has(Tag.clusterId) ? textIn(fields, Tag.clusterId) : null,
      watermark: mark.remaining === 0 ? null : [mark.u53(), mark.u53(), mark.u53()],
      ...(quota === undefined ? {} : { quotaBytes: new ByteReader(quota).u53() }),
      ...(fields.has(Tag.host) && { place: { zone: textIn(fields, Tag.zone, 0), host: textIn(fields, Tag.host) } }),
      ...(fields.has(Tag.processName) && { processName: textIn(fields, Tag.processName) }),
      ...(fields.has(Tag.target) && { target: textIn(fields, Tag.target) }),
      ...(fields.has(Tag.isDelegated) && { isDelegated: true }),
      url: fields.has(Tag.url) ? textIn(fields, Tag.url, 0) : null,
    };
  } catch {
    return null;
  }
}

function fieldsIn(bytes: Uint8Array): ReadonlyMap<number, Uint8Array> {
  const reader = new ByteReader(bytes);
  const fields = new Map<number, Uint8Array>();
  while (reader.remaining > 0) fields.set(reader.u8(), reader.raw(reader.u16()));
  return fields;
}

function textIn(fields: ReadonlyMap<number, Uint8Array>, tag: number, minChars = 1): string {
  const text = decodeText(fields.get(tag) ?? new Uint8Array(0));
  if (text.length < minChars || text.length > MAX_TEXT_CHARS)
    throw new RangeError(`field ${tag} is missing or too long`);
  return text;
}

/** Returns why two processes can't have a link. They need a cluster version in common, and the same cluster. */
export function findMismatch(own: Hello, remote: Hello): LinkRejection | null {
  const version = Math.min(own.versions.highest, remote.versions.highest);
  if (version < Math.max(own.versions.lowest, remote.versions.lowest)) {
    const ranges = `${own.name} speaks ${versionText(own)}, ${remote.name} ${versionText(remote)}`;
    return { code: CloseCode.wrongProtocol, reason: `${ranges}: update the older one` };
  }
  const anyCluster = [own, remote].some(({ cluster, url }) => cluster === ANY_CLUSTER && url === null);
  if (remote.cluster !== own.cluster && !anyCluster) {
    const clusters = `${own.name} belongs to cluster ${own.cluster}, ${remote.name} to ${remote.cluster}`;
    return { code: CloseCode.wrongCluster, reason: `${clusters}: correct the URL or \`cluster\`` };
  }
  return null;
}

const versionText = ({ versions: { lowest, highest } }: Hello): string =>
  lowest === highest ? `cluster version ${lowest}` : `cluster versions ${lowest} to ${highest}`;
