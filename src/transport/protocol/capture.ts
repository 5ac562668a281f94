/**
 * The capture of a node: everything that its core has received since a moment, in the order in which it happened, so that the same steps
 * can be repeated elsewhere. Administrators read it with `start-capture` and `read-capture`.
 */

import { decodeValue, encodeValue } from "../../platform/codec/value-codec.ts";
import type { CapturedInput, CapturedRaft } from "../../raft/index.ts";

export type CaptureRecord =
  /** The first record. */
  | {
      readonly type: "start";
      readonly node: string;
      /** The release of Conclave that the node runs. */
      readonly version: string;
      /** When the node has started. After a restart, this differs. */
      readonly startedMs: number;
      /** The same moment on the clock of the day and on the monotonic clock of the node. */
      readonly timeMs: number;
      readonly nowMs: number;
      readonly raft: CapturedRaft;
    }
  /** One call of `step`. */
  | { readonly type: "step"; readonly nowMs: number; readonly inputs: readonly CapturedInput[] }
  /** The digest of the state between two steps, to verify repeated ones. */
  | { readonly type: "digest"; readonly digest: string };

export const encodeCaptureRecord = (record: CaptureRecord): Uint8Array => encodeValue(record);

/** Only for records of a file or node that is trusted. @throws RangeError, TypeError if the bytes are not an encoded value */
export const decodeCaptureRecord = (bytes: Uint8Array): CaptureRecord => decodeValue(bytes) as CaptureRecord;
