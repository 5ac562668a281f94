/**
 * Gives a saved state the top-level fields that a later release has added to `state()`.
 *
 * A field that a method has deleted is missing too, but must not come back. So a save stores the names of the deleted
 * fields after the encoded state, if there are any. Methods never see these names. Every release keeps them, even if its
 * own `state()` lacks such a field, because two releases can take turns in running an actor.
 */

import { ByteReader, ByteWriter } from "../../../base/codec/bytes.ts";
import { isObject, isPlainObject, type PlainObject, setProperty } from "../../../base/codec/plain-value.ts";
import { readState, writeValue } from "../../../base/codec/value-codec.ts";
import type { AnyActor } from "../definition.ts";

export interface EncodedState {
  readonly bytes: Uint8Array;
  /** The fields of `state()` that methods have deleted. */
  readonly deletedFields: readonly string[];
}

/** The fields of `state()` for each type of actors, so that a call does not have to run that function. */
const initialFields = new WeakMap<AnyActor, readonly string[]>();

/** An array, a `Map` and a `Set` have no fields. */
const hasFields = (state: unknown): state is PlainObject => isObject(state) && isPlainObject(state);

function getInitialFields(definition: AnyActor): readonly string[] {
  let fields = initialFields.get(definition);
  if (fields === undefined) {
    const initial = definition.state();
    fields = hasFields(initial) ? Object.keys(initial) : [];
    initialFields.set(definition, fields);
  }
  return fields;
}

/** Returns the deleted fields of the state that a method has left. @param before the deleted fields before that call */
export function findDeletedFields(definition: AnyActor, state: object, before: readonly string[]): readonly string[] {
  if (!hasFields(state)) return [];
  const others = getInitialFields(definition).filter((field) => !before.includes(field));
  return [...before, ...others].filter((field) => !Object.hasOwn(state, field));
}

/** Adds each field of `state()` that a loaded state has never had, with its initial value. Returns false if there is none. */
export function addNewFields(definition: AnyActor, state: object, deletedFields: readonly string[]): boolean {
  if (!hasFields(state)) return false;
  const isNew = (field: string): boolean => !Object.hasOwn(state, field) && !deletedFields.includes(field);
  if (!getInitialFields(definition).some(isNew)) return false;
  for (const [field, value] of Object.entries(definition.state())) if (isNew(field)) setProperty(state, field, value);
  return true;
}

/** Returns the bytes that the cluster stores. */
export function packState({ bytes, deletedFields }: EncodedState): Uint8Array {
  if (deletedFields.length === 0) return bytes;
  const writer = new ByteWriter().raw(bytes);
  writeValue(writer, deletedFields);
  return writer.finish();
}

/** The inverse of `packState`. Also returns the decoded state. */
export function unpackState(stored: Uint8Array): EncodedState & { readonly state: object } {
  const reader = new ByteReader(stored);
  const state = readState(reader) as object;
  if (reader.remaining === 0) return { state, bytes: stored, deletedFields: [] };
  const bytes = stored.subarray(0, stored.byteLength - reader.remaining);
  return { state, bytes, deletedFields: readState(reader) as string[] };
}
