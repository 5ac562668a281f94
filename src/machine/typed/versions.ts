/** The versions of a machine that a program has, and the conversion of a state between them. */

import { ConclaveError } from "../../platform/errors.ts";
import type { AnyMachine } from "./definition.ts";

/** Returns a definition and the previous ones in its `upgrade`, the newest first. */
export function versionsOf(newest: AnyMachine): AnyMachine[] {
  const all: AnyMachine[] = [];
  for (let at: AnyMachine | undefined = newest; at !== undefined; at = at.upgrade?.from) all.push(at);
  return all;
}

/** Returns the error of a program that lacks a version. @param own its newest version, if it has the machine */
export function machineMissing({ name, version }: Pick<AnyMachine, "name" | "version">, own?: number): ConclaveError {
  const missing = (rest: string, details = {}): ConclaveError =>
    new ConclaveError("MACHINE_MISSING", `The cluster uses version ${version} of machine "${name}", ${rest}.`, {
      details,
    });
  if (own === undefined) {
    return missing(
      "which this program does not have. Start a program that has it. To delete the machine with all its data, then " +
        `run \`conclave client remove-machine ${name}\`, or call \`client.cluster.removeMachine("${name}")\``,
      { machine: name },
    );
  }
  const remedy =
    own > version
      ? `Keep version ${version} in its "upgrade"`
      : `Start a program that has it. To roll back, then run \`conclave client pin-machine ${name} ${own}\`, or call ` +
        `\`client.cluster.pinMachine("${name}", ${own})\`, before you start this program again. ` +
        "A member that has missed that command needs the newer program once on its data, or an empty data directory";
  return missing(`but this program has version ${own} and can't convert the state. ${remedy}`);
}

/** Returns the definition of a version: `newest`, or a previous one. @throws ConclaveError `MACHINE_MISSING` */
export function definitionOf(newest: AnyMachine, version: number): AnyMachine {
  const found = versionsOf(newest).find((one) => one.version === version);
  if (found !== undefined) return found;
  throw machineMissing({ name: newest.name, version }, newest.version);
}

/**
 * Returns the oldest version to which `downgrade` can convert a state of `version`; without a `downgrade`, `version`.
 */
function oldestOf(newest: AnyMachine, version: number): number {
  let at: AnyMachine | undefined = newest;
  while (at !== undefined && (at.version > version || at.downgrade !== undefined)) at = at.upgrade?.from;
  return at?.version ?? version;
}

/** Returns the functions that convert a state, in the order of their calls. @throws ConclaveError `MACHINE_MISSING` */
export function conversionsOf(newest: AnyMachine, from: number, to: number): ((state: never) => unknown)[] {
  const steps = versionsOf(newest).filter(
    ({ version }) => version > Math.min(from, to) && version <= Math.max(from, to),
  );
  if (from < to) return steps.toReversed().flatMap(({ upgrade }) => upgrade?.state ?? []);
  if (oldestOf(newest, from) <= to) return steps.flatMap(({ downgrade }) => downgrade ?? []);
  const message = `The cluster has gone back from version ${from} of machine "${newest.name}" to version ${to}, but this program has no "downgrade" for that. Start a program that has it.`;
  throw new ConclaveError("MACHINE_MISSING", message);
}
