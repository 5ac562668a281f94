/**
 * The steps that restore a backup. They are commands of a client's session, so that each takes effect once and in order, even
 * if the leader changes.
 */

import { ByteReader, ByteWriter } from "../../platform/codec/bytes.ts";
import { type ErrorCode, isErrorCode } from "../../platform/errors.ts";

export type RestorationStep =
  /** Starts a restore, and abandons any other one. Without `force`, it is rejected if the cluster has data. */
  | {
      readonly type: "begin";
      readonly force: boolean;
      /** The elapsed time of the cluster at the time of the backup. */
      readonly elapsedMs: number;
    }
  /** The next piece of the machine's state, or the last part of it. */
  | { readonly type: "piece"; readonly bytes: Uint8Array }
  /** A part of a piece that is too large for one message. The next step continues it. */
  | { readonly type: "part"; readonly bytes: Uint8Array }
  /** Replaces the state, if all pieces have arrived. `pieces` is their number. */
  | { readonly type: "end"; readonly pieces: number }
  | { readonly type: "abandon" };

/** Why a step was rejected. The restore is then abandoned, and the state is unchanged. */
export interface StepRejection {
  readonly code: ErrorCode;
  readonly message: string;
}

/** 100,000 years. The elapsed time stays a safe integer, even if a cluster is restored many times. */
const ELAPSED_MS_MAX = 100_000 * 366 * 24 * 60 * 60 * 1_000;

const Kind = { begin: 1, piece: 2, part: 3, end: 4, abandon: 5 } as const;
const Result = { done: 0, rejected: 1 } as const;

/** The size of a step without its piece. */
const OVERHEAD_BYTES = 16;

export function encodeStep(step: RestorationStep): Uint8Array {
  const writer = new ByteWriter(OVERHEAD_BYTES + ("bytes" in step ? step.bytes.byteLength : 0)).u8(Kind[step.type]);
  switch (step.type) {
    case "begin":
      return writer
        .u8(step.force ? 1 : 0)
        .u53(step.elapsedMs)
        .finish();
    case "piece":
    case "part":
      return writer.raw(step.bytes).finish();
    case "end":
      return writer.u53(step.pieces).finish();
    case "abandon":
      return writer.finish();
  }
}

/** The bytes of a piece are a slice, not a copy. @throws RangeError if the bytes are not a valid step */
export function decodeStep(bytes: Uint8Array): RestorationStep {
  const reader = new ByteReader(bytes);
  const step = readStep(reader);
  reader.end();
  return step;
}

function readStep(reader: ByteReader): RestorationStep {
  const kind = reader.u8();
  switch (kind) {
    case Kind.begin: {
      const begin = { type: "begin", force: reader.u8() === 1, elapsedMs: reader.u53() } as const;
      if (begin.elapsedMs > ELAPSED_MS_MAX) throw new RangeError(`the elapsed time is too long: ${begin.elapsedMs} ms`);
      return begin;
    }
    case Kind.piece:
      return { type: "piece", bytes: reader.raw(reader.remaining) };
    case Kind.part:
      return { type: "part", bytes: reader.raw(reader.remaining) };
    case Kind.end:
      return { type: "end", pieces: reader.u53() };
    case Kind.abandon:
      return { type: "abandon" };
    default:
      throw new RangeError(`unknown kind of step: ${kind}`);
  }
}

/** @param rejection null if the step succeeded */
export const encodeStepResult = (rejection: StepRejection | null): Uint8Array =>
  rejection === null
    ? new ByteWriter(1).u8(Result.done).finish()
    : new ByteWriter(64).u8(Result.rejected).text(rejection.code).text(rejection.message).finish();

/** Returns null if the step succeeded. @throws RangeError if the bytes are not a valid result */
export function decodeStepResult(bytes: Uint8Array): StepRejection | null {
  const reader = new ByteReader(bytes);
  const kind = reader.u8();
  if (kind === Result.done) {
    reader.end();
    return null;
  }
  if (kind !== Result.rejected) throw new RangeError(`unknown kind of result: ${kind}`);
  const [code, message] = [reader.text(), reader.text()];
  reader.end();
  if (!isErrorCode(code)) throw new RangeError(`unknown error code: ${code}`);
  return { code, message };
}
