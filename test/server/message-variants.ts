/** Changed copies of recorded messages, for tests of what a node does with invalid ones. */

import { ByteWriter, joinBytes } from "../../src/base/codec/bytes.ts";
import { parseFrames } from "../../src/transport/link/frame.ts";
import type { Prng } from "../simulator/engine/prng.ts";
import { frameOf } from "../support/peers.ts";

/** The largest length, and the largest index or term. */
const LARGEST = [new Uint8Array(4).fill(255), new ByteWriter().u53(Number.MAX_SAFE_INTEGER).finish()];

/** Changes or removes some of the bytes. */
export function corrupt(bytes: Uint8Array, prng: Prng): Uint8Array {
  const changed = bytes.slice(0, prng.chance(0.2) ? prng.below(bytes.length + 1) : bytes.length);
  for (let left = prng.below(4); left > 0 && changed.length > 0; left--) {
    const at = prng.below(changed.length);
    if (prng.chance(0.3)) changed.set(prng.pick(LARGEST).subarray(0, changed.length - at), at);
    else changed[at] = prng.below(256);
  }
  return changed;
}

/** Returns the message, most of the time with changed, repeated or invalid frames. */
export function variantOf(message: Uint8Array, prng: Prng): Uint8Array {
  if (prng.chance(0.3)) return message;
  if (prng.chance(0.1)) return corrupt(message, prng);
  // The frames stay valid, so that their content is decoded.
  const frames = parseFrames(message).flatMap((one): Uint8Array[] => {
    const body = prng.chance(0.6) ? corrupt(one.body, prng) : one.body;
    const correlation = prng.chance(0.2) ? prng.below(20) : one.correlation;
    const kind = prng.chance(0.05) ? prng.below(25) : one.kind;
    return new Array(prng.chance(0.1) ? prng.below(200) : 1).fill(frameOf({ ...one, kind, correlation, body }));
  });
  return joinBytes(frames.length < 4_000 ? frames : frames.slice(0, 4_000));
}
