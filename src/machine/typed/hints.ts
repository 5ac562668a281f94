/** Serves the watches of a machine's hints, see `MachineOptions.hints`. */

import { encodeValue } from "../../base/codec/value-codec.ts";
import type { TypedChangesPage } from "../../transport/protocol/machine-calls.ts";
import type { AnyMachine, HintsRequest } from "./definition.ts";
import type { TypedMachineState } from "./typed-machine-snapshot.ts";

/** Returns the name under which the polls of hints wait. It keeps the revisions of the machine's changes from them. */
export const hintsOf = ({ name }: AnyMachine): string => `${name}:hints`;

/** Returns null if the watch can wait for more hints. */
export function pollHints(state: TypedMachineState, request: HintsRequest): TypedChangesPage | null {
  const { hints = [], next = null } = state.definition.hints?.(state.tables as never, request) ?? {};
  if (hints.length === 0 && next === null) return null;
  const changes = hints.map(({ revision, change }) => ({ revision, bytes: encodeValue(change) }));
  return { type: "changes", changes, nextRevision: next ?? state.serial + 1 };
}
