/**
 * Clients of a machine whose code is sometimes changed when a node restarts, without a new version number. The changed
 * code gives a command another outcome, but leaves the state as it is, so that all other checks still apply. See
 * `checkers/outcome-checker.ts`.
 */

import { defineMachine, Rejection } from "../../../../src/machine/typed/definition.ts";
import { hasCode } from "../../../../src/platform/errors.ts";
import { EDITED_MACHINE } from "../../checkers/outcome-checker.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

/**
 * The probabilities of the two changes at a start. `last` changes the outcomes of the newest few commands that were
 * applied before the start. `some` changes the outcomes of all marked commands.
 */
const EDITED_CHANCES = { last: 0.4, some: 0.3 };
const MAX_LAST_ENTRIES = 8;
/**
 * The share of commands that are marked; each run picks one value. On a node with the change `some`, each marked
 * command causes a repair, or makes the node refuse to continue.
 */
const MARKED_SHARES = [0.03, 0.03, 1];

const define = (isChanged: (index: number, isMarked: boolean) => boolean) =>
  defineMachine({
    name: EDITED_MACHINE,
    version: 1,
    state: () => ({ count: 0 }),
    commands: {
      add(state, isMarked: boolean, context) {
        if (isChanged(context.index, isMarked)) context.clearTimer("unused");
        state.count++;
        return context.index;
      },
      reject(_state, _args: null, { index }) {
        throw new Rejection("REJECTED", index);
      },
    },
    queries: { count: (state) => state.count },
  });

const original = define(() => false);

export const createChangedCodeWorkload: CreateFeatureWorkload = ({ prng: starts, report, isRecorded }) => {
  const markedShare = starts.pick(MARKED_SHARES);
  let lastIndex = 0;
  const checkRecorded = (index: number): void => {
    if (!isRecorded(index)) report("outcomes-kept", `entry ${index} is answered before its record is committed`);
  };
  return {
    createMachines: () => {
      const end = lastIndex;
      const first = starts.chance(EDITED_CHANCES.last)
        ? end - starts.below(MAX_LAST_ENTRIES)
        : Number.POSITIVE_INFINITY;
      const changesMarked = starts.chance(EDITED_CHANCES.some);
      const isChanged = (index: number, isMarked: boolean): boolean => {
        lastIndex = Math.max(lastIndex, index);
        return (index >= first && index <= end) || (changesMarked && isMarked);
      };
      return [define(isChanged)];
    },
    work: async ({ client, prng, nodes }) => {
      const api = client.machine(original);
      const options = { timeoutMs: prng.between(100, 2_000) };
      const choice = prng.next();
      try {
        if (choice < 0.4) checkRecorded(await api.add(prng.chance(markedShare), options));
        else if (choice < 0.55) await api.reject(null, options);
        else await api.count(undefined, { ...options, consistency: "stale", node: prng.pick(nodes) });
      } catch (error) {
        if (hasCode(error, "DIVERGED", "MACHINE_INACTIVE")) return;
        if (!(error instanceof Rejection)) throw error;
        checkRecorded(Number(error.details));
      }
    },
  };
};
