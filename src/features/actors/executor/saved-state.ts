/** Encodes the state of an actor, and converts it between the versions of its type. */

import { decodeState } from "../../../platform/codec/value-codec.ts";
import { ConclaveError, messageOf } from "../../../platform/errors.ts";
import { warn } from "../../../platform/runtime/process/warning.ts";
import { formatStack } from "../../../platform/stack.ts";
import type { AnyActor } from "../definition.ts";
import { type ActorContent, MAX_STATE_BYTES } from "../machine/state.ts";
import { encode } from "./encode.ts";

type SavedState = Omit<ActorContent, "timers" | "rowCount">;

/** @throws ConclaveError `TOO_LARGE` */
export const encodeState = (name: string, state: object): Uint8Array => encode("state", state, MAX_STATE_BYTES, name);

/** Returns the encoded state for the version of this process. @throws ConclaveError `MACHINE_MISSING` */
export function readState({ version = 1, upgrade }: AnyActor, name: string, saved: SavedState): Uint8Array {
  if (saved.version === version) return saved.state;
  if (saved.version === version + 1 && saved.previous !== undefined) return saved.previous;
  if (saved.version < version && upgrade !== undefined) {
    const state = upgrade(decodeState(saved.state) as never, saved.version);
    return encodeState(name, state);
  }
  const back = `give this code the version ${saved.version + 1} and an \`upgrade\` that converts the state back`;
  const remedy = saved.version < version ? "Add an `upgrade`" : `Start version ${saved.version} again, or ${back}`;
  const why = `"${name}" has saved its state with version ${saved.version}, which version ${version} can't read`;
  throw new ConclaveError("MACHINE_MISSING", `${why}. The state is kept. ${remedy}.`);
}

/**
 * Returns what a save stores: the encoded state, and its copy for the previous version if there is a `downgrade`.
 *
 * @throws ConclaveError `ACTOR_FAILED` if `downgrade` fails
 */
export function writeState(definition: AnyActor, name: string, state: Uint8Array, report = warn): SavedState {
  const { version = 1, downgrade } = definition;
  if (downgrade === undefined) return { version, state };
  try {
    const previous = downgrade(decodeState(state) as never);
    if (typeof previous !== "object" || previous === null) throw new TypeError("it has to return a state");
    return { version, state, previous: encodeState(name, previous) };
  } catch (cause) {
    const message = `The \`downgrade\` of "${definition.name}" has failed, so nothing was saved: ${messageOf(cause)}`;
    report("downgrade-failed", message, formatStack(cause));
    throw new ConclaveError("ACTOR_FAILED", message, { cause });
  }
}

/** Warns that a new version without a `downgrade` converts its actors irreversibly, so that there is no rollback. */
export function warnOfConversion({ name, version = 1, downgrade }: AnyActor, report = warn): void {
  if (downgrade !== undefined) return;
  report(
    "no-downgrade",
    `Version ${version} of the actors "${name}" has no \`downgrade\`, so there is no rollback once it has run.`,
    "This process runs none of them until all older processes have stopped. With a `downgrade`, both versions run.",
  );
}
