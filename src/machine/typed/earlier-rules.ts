/** Applies `MachineOptions.earlier`: finds the rules of a cluster version, and lets a machine convert its timers. */

import { machineOfDeferred, ownIdOfDeferred } from "../deferred-sizes.ts";
import type { RawUpgradeContext } from "../machine.ts";
import { CommandEffects, decodeDeferredCall } from "./command-effects.ts";
import type { AnyMachine, DeferredCall, UpgradeContext } from "./definition.ts";
import type { TypedMachineState } from "./typed-machine-snapshot.ts";

/** Returns the definition of a machine for each version up to the last one whose rules differ from the current rules. */
export function earlierDefinitionsOf(current: AnyMachine): ReadonlyMap<number, AnyMachine> {
  const { earlier = {} } = current;
  const definitions = new Map<number, AnyMachine>();
  for (let version = Math.max(0, ...Object.keys(earlier).map(Number)); version > 0; version--) {
    const next = definitions.get(version + 1) ?? current;
    const { args, commands } = earlier[version] ?? {};
    definitions.set(version, { ...next, args: { ...next.args, ...args }, commands: { ...next.commands, ...commands } });
  }
  return definitions;
}

/** The context of `EarlierRules.upgrade`. Its changes and timers have no limit, because it converts the whole state. */
export class UpgradeEffects extends CommandEffects implements UpgradeContext<unknown> {
  protected override bytesLeft = Number.POSITIVE_INFINITY;
  readonly #machine: string;
  readonly #context: RawUpgradeContext;

  constructor(definition: AnyMachine, state: TypedMachineState, context: RawUpgradeContext) {
    super(definition, state, context);
    this.#machine = definition.name;
    this.#context = context;
  }

  convertCalls(convert: (call: DeferredCall, id: string) => DeferredCall | undefined): void {
    this.#context.convertDeferred((id, data) => {
      if (machineOfDeferred(id) !== this.#machine) return data;
      const call = convert(decodeDeferredCall(data), ownIdOfDeferred(id));
      return call === undefined ? data : this.encodeDeferredCall(call.command, call.args);
    });
  }
}
