/**
 * Clients of a machine whose code some starts of a node change, under the same version. The change is part of an outcome,
 * but leaves no trace in the state, so that all other checks still apply. See `checkers/outcome-checker.ts`.
 */

import { machine, Rejection } from "../../../../machine/typed/definition.ts";
import { hasCode } from "../../../../platform/errors.ts";
import { EDITED_MACHINE } from "../../checkers/outcome-checker.ts";
import type { CreateFeatureWorkload } from "./feature.ts";

const EDITED_CHANCE = 0.3;
/** The share of commands that reach the change. Each of them causes a repair or a refusal. */
const AFFECTED_SHARE = 0.03;

const define = (isEdited: boolean) =>
  machine({
    name: EDITED_MACHINE,
    version: 1,
    state: () => ({ count: 0 }),
    commands: {
      add(state, isAffected: boolean, context) {
        if (isEdited && isAffected) context.clearTimer("unused");
        return ++state.count;
      },
      reject(_state, _args: null, { index }) {
        throw new Rejection("REJECTED", index);
      },
    },
    queries: { count: (state) => state.count },
  });

const original = define(false);

export const createChangedCodeWorkload: CreateFeatureWorkload = ({ prng: starts, report, isRecorded }) => ({
  createMachines: () => [define(starts.chance(EDITED_CHANCE))],
  work: async ({ client, prng, nodes }) => {
    const api = client.machine(original);
    const options = { timeoutMs: prng.between(100, 2_000) };
    const choice = prng.next();
    try {
      if (choice < 0.4) await api.add(prng.chance(AFFECTED_SHARE), options);
      else if (choice < 0.55) await api.reject(null, options);
      else await api.count(undefined, { ...options, consistency: "stale", node: prng.pick(nodes) });
    } catch (error) {
      if (hasCode(error, "DIVERGED", "MACHINE_INACTIVE")) return;
      if (!(error instanceof Rejection)) throw error;
      if (!isRecorded(Number(error.details))) {
        report("outcomes-kept", `the rejection in entry ${error.details} is answered before its record is committed`);
      }
    }
  },
});
