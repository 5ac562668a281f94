/**
 * Loads a saved actor into its executor, and converts its state between the versions of its type. The rows take several
 * queries, which all have to read the same save.
 */

import { retryUntilAvailable } from "../../../base/async/retry.ts";
import { isObject } from "../../../base/codec/plain-value.ts";
import { decodeState } from "../../../base/codec/value-codec.ts";
import { ConclaveError, checkSize, messageOf } from "../../../base/errors.ts";
import { formatStack } from "../../../base/stack.ts";
import { warn } from "../../../base/warning.ts";
import type { CallOptions } from "../../../client/options.ts";
import type { AnyActor } from "../definition.ts";
import { MAX_LOADED_BYTES } from "../machine/row-pages.ts";
import { type ActorContent, MAX_STATE_BYTES, type SavedActor } from "../machine/state.ts";
import type { ActorAccess } from "../messages.ts";
import { encodeWithinLimit } from "./encode.ts";
import { RowSet } from "./row-set.ts";
import { addNewFields, type EncodedState, packState, unpackState } from "./state-fields.ts";

type SavedState = Omit<ActorContent, "timers" | "rowCount">;

export interface LoadOptions extends ActorAccess {
  readonly definition: AnyActor;
  /** The type and the id, as in `room/lobby`. */
  readonly name: string;
  /** Aborted before another process can run the actor. */
  readonly lease: AbortSignal;
}

export interface LoadedActor {
  /** Null if the actor has saved nothing. */
  readonly actor: SavedActor | null;
  /** Its encoded state for the version of this process. */
  readonly state: EncodedState | null;
  readonly revision: number;
  readonly rows: RowSet;
  readonly joins: SavedJoins;
}

export interface SavedJoins {
  /** The users whose joins are saved. */
  readonly users: readonly string[];
  /** The users among them who were there when the actor was destroyed. */
  readonly formerUsers: readonly string[];
}

/**
 * Starts again if the actor is saved during the load. That is rare, because only an earlier `AwakeActor` of this
 * process can still have a valid save in flight.
 */
export async function loadActor(options: LoadOptions): Promise<LoadedActor> {
  const { name, machine } = options;
  for (;;) {
    const {
      actor,
      revision,
      joinCount,
      formerCount = 0,
    } = await read(options, (call) => machine().load({ name }, call));
    // Comes first, so that an actor that this process can't read does not load its rows again for each call.
    const state = actor && readSavedState(options.definition, name, actor, options.environment.warn);
    const rows = actor === null || actor.rowCount === 0 ? RowSet.EMPTY : await loadRows(options, actor);
    if (rows === null) continue;
    const users = await loadJoins(options, joinCount);
    const formerUsers = await loadJoins(options, formerCount, { isFormer: true });
    return { actor, state, revision, rows, joins: { users, formerUsers } };
  }
}

async function loadJoins(options: LoadOptions, count: number, filter?: { isFormer: true }): Promise<string[]> {
  const { name, machine } = options;
  const users: string[] = [];
  while (users.length < count) {
    const page = await read(options, (call) => machine().joins({ name, skip: users.length, ...filter }, call));
    if (page.length === 0) break;
    users.push(...page);
  }
  return users;
}

/** Returns null if the cluster no longer has this save of the actor. */
async function loadRows(options: LoadOptions, { saveId, rowCount }: SavedActor): Promise<RowSet | null> {
  const { name, machine } = options;
  const pages: Uint8Array[] = [];
  for (let start: string | null = ""; start !== null;) {
    const request: { name: string; start: string; maxBytes: number } = { name, start, maxBytes: MAX_LOADED_BYTES };
    const part = await read(options, (call) => machine().pages(request, call));
    if (part.saveId !== saveId) return null;
    for (const page of part.pages) pages.push(page);
    start = part.next;
  }
  return RowSet.of(pages, rowCount);
}

/** Repeats a query until the cluster responds, or the lease ends. */
const read = <T>({ environment, lease: signal }: LoadOptions, query: (call: CallOptions) => Promise<T>): Promise<T> =>
  retryUntilAvailable(environment, () => query({ signal }), signal);

/** @throws ConclaveError `TOO_LARGE` */
export const encodeState = (name: string, state: object): Uint8Array =>
  encodeWithinLimit("state", state, MAX_STATE_BYTES, { actor: name });

/**
 * Returns the state for the version of this process, with the new fields of its `state()`.
 *
 * @throws ConclaveError `MACHINE_MISSING`; `ACTOR_FAILED` if `upgrade` fails
 */
export function readSavedState(definition: AnyActor, name: string, saved: SavedState, report = warn): EncodedState {
  const { version = 1, upgrade } = definition;
  if (saved.version === version) return withNewFields(definition, saved.state);
  if (saved.version === version + 1 && saved.previous !== undefined) return withNewFields(definition, saved.previous);
  if (saved.version < version && upgrade !== undefined) {
    const upgraded = convert(definition, "upgrade", report, () => {
      const { state, deletedFields } = unpackState(saved.state);
      return packState({ bytes: encodeConverted(name, upgrade(state as never, saved.version)), deletedFields });
    });
    return withNewFields(definition, upgraded);
  }
  const back = `give this code the version ${saved.version + 1} and an \`upgrade\` that converts the state back`;
  const remedy = saved.version < version ? "Add an `upgrade`" : `Start version ${saved.version} again, or ${back}`;
  const why = `"${name}" has saved its state with version ${saved.version}, which version ${version} can't read`;
  throw new ConclaveError("MACHINE_MISSING", `${why}. The state is kept. ${remedy}.`);
}

function withNewFields(definition: AnyActor, stored: Uint8Array): EncodedState {
  const { state, bytes, deletedFields } = unpackState(stored);
  if (!addNewFields(definition, state, deletedFields)) return { bytes, deletedFields };
  // Has no limit, so that a method can still shrink a state that the new fields have made too large.
  return { bytes: encodeWithinLimit("state", state, Number.POSITIVE_INFINITY), deletedFields };
}

/**
 * Returns what a save stores: the encoded state, and its copy for the previous version if there is a `downgrade`.
 *
 * @throws ConclaveError `TOO_LARGE`; `ACTOR_FAILED` if `downgrade` fails
 */
export function writeState(definition: AnyActor, name: string, encoded: EncodedState, report = warn): SavedState {
  const { version = 1, downgrade } = definition;
  const pack = (bytes: Uint8Array): Uint8Array => {
    const stored = packState({ ...encoded, bytes });
    checkSize(`state of "${name}"`, stored.byteLength, MAX_STATE_BYTES);
    return stored;
  };
  const state = pack(encoded.bytes);
  if (downgrade === undefined) return { version, state };
  const previous = convert(definition, "downgrade", report, () =>
    pack(encodeConverted(name, downgrade(decodeState(encoded.bytes) as never))),
  );
  return { version, state, previous };
}

/** Runs a conversion. Its failure also causes a warning, because a scheduled call has no caller that gets the error. */
function convert(
  { name }: AnyActor,
  option: "upgrade" | "downgrade",
  report: typeof warn,
  run: () => Uint8Array,
): Uint8Array {
  try {
    return run();
  } catch (cause) {
    const message = `The \`${option}\` of "${name}" has failed, so nothing was saved: ${messageOf(cause)}`;
    report(`${option}-failed`, message, formatStack(cause));
    throw new ConclaveError("ACTOR_FAILED", message, { cause });
  }
}

/** Encodes the result of `upgrade` or `downgrade`. @throws TypeError if it is not a state */
function encodeConverted(name: string, state: unknown): Uint8Array {
  if (state instanceof Promise) {
    state.catch(() => {}); // An unhandled rejection would end the process.
    throw new TypeError("it returned a promise. Return the converted state, without `async`.");
  }
  if (isObject(state)) return encodeState(name, state);
  const found = state === undefined || state === null ? state : `a ${typeof state}`;
  throw new TypeError(`it returned ${found}. Return the converted state, which must be an object.`);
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
