/**
 * Keeps the decoded state of an actor between its calls, because copying and comparing a state is several times as fast
 * as decoding and encoding it. The cache changes only the speed of a call, and never its outcome.
 *
 * - After a call that changed the state, the next call probably changes it too. That call gets the cached object itself.
 * - After a call that only read the state, the next call gets a copy, which is then compared with the cached object.
 */

import { isSameBytes } from "../../../base/codec/bytes.ts";
import { copyOfPlain } from "../../../base/codec/plain-value.ts";
import { isSamePlain } from "../../../base/codec/same-plain.ts";
import { decodeState } from "../../../base/codec/value-codec.ts";
import { encodeState } from "./saved-state.ts";

interface CachedState {
  /** Identifies the version of the state, so bytes with the same content have to be the same array. */
  readonly bytes: Uint8Array;
  /** Equals the decoded `bytes`. No method has seen this object, or any part of it. */
  readonly state: object;
  readonly wasOnlyRead: boolean;
}

export class StateCache {
  /** The name of the actor. */
  readonly #name: string;
  /** The reference is weak while a method has a copy, so that a slow method does not double the actor's memory. */
  #cached: CachedState | WeakRef<CachedState> | null = null;

  constructor(name: string) {
    this.#name = name;
  }

  /** Returns the decoded bytes for an ordinary method. */
  take(bytes: Uint8Array): object {
    const cached = this.#find(bytes);
    if (cached?.wasOnlyRead === false) {
      this.#cached = null;
      return cached.state;
    }
    this.#cached = cached && new WeakRef(cached);
    return this.copy(bytes);
  }

  /** Returns the decoded bytes, and leaves the cache as it is. */
  copy(bytes: Uint8Array): object {
    const cached = this.#find(bytes);
    return (cached === null ? decodeState(bytes) : copyOfPlain(cached.state)) as object;
  }

  /** Encodes a state. Returns `before` itself if the state has these bytes. @throws like `encodeState` */
  encode(state: object, before: Uint8Array): Uint8Array {
    const cached = this.#find(before);
    if (cached !== null && isSamePlain(state, cached.state)) return before;
    const bytes = encodeState(this.#name, state);
    return isSameBytes(bytes, before) ? before : bytes;
  }

  /** Caches the state that an ordinary method has left. @param bytes what `encode` has just returned for the state */
  keep(state: object, bytes: Uint8Array, wasOnlyRead: boolean): void {
    this.#cached = this.#find(bytes) ?? { bytes, state: copyOfPlain(state) as object, wasOnlyRead };
  }

  /** Like `keep`, for a method that interleaves. Such methods alone do not make an actor hold a decoded state. */
  keepWeakly(state: object, bytes: Uint8Array): void {
    if (this.#find(bytes) !== null) return;
    this.#cached = new WeakRef({ bytes, state: copyOfPlain(state) as object, wasOnlyRead: true });
  }

  #find(bytes: Uint8Array): CachedState | null {
    const cached = this.#cached instanceof WeakRef ? this.#cached.deref() : this.#cached;
    return cached?.bytes === bytes ? cached : null;
  }
}
