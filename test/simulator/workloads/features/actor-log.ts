/** The owners of actors, and the calls that have taken effect, according to the log. */

import { decodeValue } from "../../../../src/base/codec/value-codec.ts";
import type { ExecutorRequest, SaveRequest } from "../../../../src/features/actors/machine/machine.ts";
import {
  decodeSlots,
  keptSlotOf,
  type SavedActor,
  type SlotChange,
  type SlotOwner,
  slotOf,
  splitName,
} from "../../../../src/features/actors/machine/state.ts";
import { DESTROYED_ID, type Entry, type JournalState, NAMES, readJournal } from "./actor-journal.ts";
import type { FeatureContext } from "./feature.ts";
import type { GrantLog } from "./grant-checker.ts";
import type { MachineReader, ObservedMachineEvent } from "./log-observer.ts";

/** Reads a saved actor from the state machine. A `save` command contains only the changes. */
export const loadActor = (machine: MachineReader, name: string): SavedActor | null =>
  (machine.query("load", { name }) as { actor: SavedActor | null }).actor;

export class ActorLog implements GrantLog {
  onEnd: (name: string) => void = () => {};
  /** Called when a call has taken effect. */
  onAdd: (name: string, call: string) => void = () => {};
  readonly #context: FeatureContext;
  /** By the name of the actor. */
  readonly #owners = new Map<string, SlotOwner>();
  /** The fencing tokens of each actor, in the order of its owners. */
  readonly #tokens = new Map<string, number[]>();
  /** The saved calls of each actor. Destroying the actor clears them. */
  readonly #journals = new Map<string, string[]>();
  /** The position at which each call has taken effect. */
  readonly #positions = new Map<string, number>();
  /** The id of the most recent save of each actor, to recognize a save that is sent again. */
  readonly #saveIds = new Map<string, number>();
  /** True once an actor was saved in a form that version 1 can't read. */
  #isConverted = false;

  constructor(context: FeatureContext) {
    this.#context = context;
    context.log.on("actors", (event, machine) => this.#applied(event, machine));
  }

  isHolder(name: string, token: number): boolean {
    const slot = this.#owners.get(name);
    return slot?.token === token && slot.owner !== null;
  }

  getPosition(name: string, token: number): number {
    return 1 + (this.#tokens.get(name)?.indexOf(token) ?? -1);
  }

  /** Returns the calls that an actor has saved. */
  getCalls(name: string): readonly string[] {
    return this.#journals.get(name) ?? [];
  }

  getLength(name: string): number {
    return this.getCalls(name).length;
  }

  /** Returns the position at which a call has taken effect; null if it has not. */
  findCall(call: string): number | null {
    return this.#positions.get(call) ?? null;
  }

  /** Returns true if a state agrees with the saved calls at every position that both have. */
  #agrees(name: string, { dropped, calls }: Omit<JournalState, "filler">): boolean {
    const saved = this.getCalls(name);
    return dropped <= saved.length && calls.every((call, i) => (saved[dropped + i] ?? call) === call);
  }

  checkEntry(call: string, entry: Entry): void {
    if (entry.call === call && entry.position === this.findCall(call)) return;
    this.report(`the call ${call} returns ${JSON.stringify(entry)}, but is saved at ${this.findCall(call)}`);
  }

  /** Checks that a read has seen only saved calls, and at least `minLength` of them. */
  checkRead(name: string, state: JournalState, minLength: number): void {
    const length = state.dropped + state.calls.length;
    if (length >= minLength && length <= this.getLength(name) && this.#agrees(name, state)) return;
    this.report(`a read of ${name}, which had saved ${minLength} calls, returns ${JSON.stringify(state)}`);
  }

  #applied(event: ObservedMachineEvent, machine: MachineReader): void {
    if (event.type === "command" && event.name === "save") {
      if (event.result.type === "done") this.#checkSave(event.args as SaveRequest, machine);
      return;
    }
    if (event.type === "command" && event.name === "closeCall") return;
    const slots = decodeSlots(machine.query("placement", { name: NAMES[0] }) as SlotChange);
    for (const name of NAMES) {
      const [, id] = splitName(name);
      const keptSlot = keptSlotOf(id);
      const owner = slots.find(({ slot }) => slot === keptSlot) ?? slots[slotOf(id)];
      if (owner === undefined) {
        // The machine deletes a type that has no executors and no saved actors.
        if (this.#owners.delete(name)) this.onEnd(name);
        continue;
      }
      if (owner.token !== this.#owners.get(name)?.token) this.#checkVersion(name, owner, machine);
      this.#updateOwner(name, owner);
    }
  }

  /**
   * Checks the version of a new owner while executors of both versions run. Once an actor was converted, it must not
   * move to version 1. Before that, it must not move to a version 2 without `downgrade`.
   */
  #checkVersion(name: string, { slot, owner }: SlotOwner, machine: MachineReader): void {
    if (this.#owners.get(name)?.slot !== slot) return; // Checked only if the actor stays in the same slot.
    const executors = (machine.query("executors") as ExecutorRequest[]).flatMap(({ executor, types }) =>
      types.filter((type) => type.name === splitName(name)[0]).map((type) => ({ ...type, executor })),
    );
    const own = executors.find(({ executor }) => executor === owner);
    if (own === undefined || executors.every(({ version }) => version === own.version)) return;
    const isWrong = own.version === 1 ? this.#isConverted : !this.#isConverted && own.hasDowngrade !== true;
    if (isWrong) this.report(`${name} moves to version ${own.version}, although an executor has the other one`);
  }

  #updateOwner(name: string, slot: SlotOwner): void {
    const before = this.#owners.get(name);
    this.#owners.set(name, slot);
    if (before?.token === slot.token && [before.owner, null].includes(slot.owner)) return;
    if (before === undefined && slot.owner === null && slot.token === 0) return; // A new type, without an owner yet.
    const tokens = this.#tokens.get(name) ?? [];
    const newest = tokens.at(-1) ?? 0;
    if (slot.token <= newest) this.#context.report("fencing-tokens", `${name} has token ${slot.token} after ${newest}`);
    this.#tokens.set(name, [...tokens, slot.token]);
    if (before?.owner != null && slot.owner !== null) this.#context.count("actorMoves");
    this.onEnd(name);
  }

  /**
   * Checks that a save comes from the owner, keeps all earlier calls, and adds no call that has taken effect before.
   */
  #checkSave({ name, token, saveId, results }: SaveRequest, machine: MachineReader): void {
    if (!NAMES.includes(name)) return;
    const actor = loadActor(machine, name);
    if (!this.isHolder(name, token))
      this.report(`${name} is saved with token ${token}, which is not that of its owner`);
    this.#isConverted ||= actor !== null && actor.version > 1 && actor.previous === undefined;
    if (this.#saveIds.get(name) === saveId) return;
    this.#saveIds.set(name, saveId);
    // For the actor that is destroyed, the calls are read from the results, because `destroy` erases them from the
    // state.
    for (const [, result] of splitName(name)[1] === DESTROYED_ID ? results : []) {
      const { call, position } = decodeValue(result) as Entry;
      if (position === 0) this.#journals.delete(name);
      this.#add(name, call, position);
    }
    const state = actor === null ? { dropped: 0, calls: [] } : readJournal(actor.state);
    const previous = actor?.previous === undefined ? state : readJournal(actor.previous);
    if (state === null || `${previous?.dropped} ${previous?.calls}` !== `${state.dropped} ${state.calls}`) {
      this.report(`a save of ${name} damages its state`);
      return;
    }
    const length = this.getLength(name);
    if (!this.#agrees(name, state) || state.dropped + state.calls.length < length) {
      this.report(`a save of ${name} drops some of its ${length} calls: ${JSON.stringify(state)}`);
    }
    for (const call of state.calls.slice(length - state.dropped)) this.#add(name, call, this.getLength(name) + 1);
  }

  #add(name: string, call: string, position: number): void {
    if (this.#positions.has(call)) this.report(`the call ${call} of ${name} takes effect twice`);
    this.#positions.set(call, position);
    this.onAdd(name, call);
    if (position === 0) return;
    const journal = this.#journals.get(name) ?? [];
    this.#journals.set(name, journal);
    if (journal.push(call) !== position) this.report(`${name} has the call ${call} at ${position}, not at its end`);
  }

  report(detail: string): void {
    this.#context.report("actors-exact", detail);
  }
}
