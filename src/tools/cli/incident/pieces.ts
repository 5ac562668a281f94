/** The pieces of an incident file (`storage/incident-file.ts`). */

import { decodeValue, encodeValue } from "../../../platform/codec/value-codec.ts";

export type IncidentPiece =
  /** Records of the node at this URL, see `transport/protocol/capture.ts`. */
  | { readonly type: "capture"; readonly url: string; readonly records: readonly Uint8Array[] }
  /**
   * A `Recording` of the node at this URL as JSON, for the live page: see `transport/protocol/recording.ts`. The request was sent and answered
   * at these times, by the clock of `conclave record`.
   */
  | {
      readonly type: "recording";
      readonly url: string;
      readonly json: string;
      readonly sentMs: number;
      readonly receivedMs: number;
    };

export const encodePiece = (piece: IncidentPiece): Uint8Array => encodeValue(piece);

/** @throws RangeError, TypeError if the bytes are not an encoded value */
export const decodePiece = (bytes: Uint8Array): IncidentPiece => decodeValue(bytes) as IncidentPiece;
