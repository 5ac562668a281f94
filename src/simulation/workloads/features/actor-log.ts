/** The owners of actors, and what they have saved, according to the log. */

import { decodeValue } from "../../../codec/value-codec.ts";
import type { SaveRequest } from "../../../recipes/actors/machine.ts";
import { decodeSlots, type SlotChange, type SlotOwner, slotOf, splitName } from "../../../recipes/actors/state.ts";
import type { FeatureContext } from "./feature.ts";
import type { GrantLog } from "./grant-checker.ts";
import type { MachineReader, ObservedMachineEvent } from "./log-observer.ts";

/** The state of the simulated actors: the calls that have taken effect, in order. */
export interface ActorState {
  readonly calls: string[];
}

export class ActorLog implements GrantLog {
  onEnd: (name: string) => void = () => {};
  readonly #context: FeatureContext;
  readonly #names: readonly string[];
  readonly #owners = new Map<number, SlotOwner>();
  /** The tokens of each slot, in the order of its owners. */
  readonly #tokens = new Map<number, number[]>();
  readonly #saved = new Map<string, readonly string[]>();

  /** @param names the actors that clients call */
  constructor(context: FeatureContext, names: readonly string[]) {
    this.#context = context;
    this.#names = names;
    context.log.on("actors", (event, machine) => this.#applied(event, machine));
  }

  isHolder(name: string, token: number): boolean {
    const slot = this.#owners.get(slotOf(splitName(name)[1]));
    return slot?.token === token && slot.owner !== null;
  }

  getPosition(name: string, token: number): number {
    return 1 + (this.#tokens.get(slotOf(splitName(name)[1]))?.indexOf(token) ?? -1);
  }

  /** Returns the calls that have taken effect. */
  getCalls(name: string): readonly string[] {
    return this.#saved.get(name) ?? [];
  }

  #applied(event: ObservedMachineEvent, machine: MachineReader): void {
    if (event.type === "command" && event.name === "save") {
      if (event.result.type === "done") this.#checkSave(event.args as SaveRequest);
      return;
    }
    if (event.type === "command" && event.name === "renew") return;
    const slots = machine.query("placement", { name: this.#names[0] }) as SlotChange;
    for (const slot of decodeSlots(slots)) this.#updateOwner(slot);
  }

  #updateOwner(slot: SlotOwner): void {
    const before = this.#owners.get(slot.slot);
    this.#owners.set(slot.slot, slot);
    if (before?.token === slot.token) return;
    if (before !== undefined && slot.token < before.token) {
      this.#report("fencing-tokens", `slot ${slot.slot} has token ${slot.token} after ${before.token}`);
    }
    this.#tokens.set(slot.slot, [...(this.#tokens.get(slot.slot) ?? []), slot.token]);
    for (const name of this.#names) {
      if (slotOf(splitName(name)[1]) !== slot.slot) continue;
      if (before?.owner != null && slot.owner !== null) this.#context.count("actorMoves");
      this.onEnd(name);
    }
  }

  /** A save comes from the owner, keeps all earlier calls, and contains none twice. */
  #checkSave({ name, token, actor }: SaveRequest): void {
    if (!this.isHolder(name, token)) {
      this.#report("actors-exact", `${name} is saved with token ${token}, which is not that of its owner`);
    }
    const { calls } = decodeValue(actor?.state ?? new Uint8Array()) as ActorState;
    const before = this.getCalls(name);
    const lost = before.find((call, i) => calls[i] !== call);
    if (lost !== undefined) this.#report("actors-exact", `a save of ${name} drops the call ${lost}`);
    if (new Set(calls).size < calls.length)
      this.#report("actors-exact", `${name} has a call twice: ${calls.join(" ")}`);
    this.#saved.set(name, calls);
  }

  #report(invariant: "actors-exact" | "fencing-tokens", detail: string): void {
    this.#context.report(invariant, detail);
  }
}
