/** The rules of actors in cluster version 1, where they differ from the current rules. */

import type { EarlierRules } from "../../../machine/typed/definition.ts";
import type { State } from "./state.ts";

export const actorsVersion1: EarlierRules<State> = {
  tables: {
    ids: [
      "executors",
      "outdatedExecutors",
      "types",
      "slots",
      "kept",
      "actors",
      "pages",
      "abandonedRows",
      "generations",
      "calls",
      "deleted",
      "longCalls",
      "conversationsByRoot",
      "timerCalls",
      "sentCalls",
      "due",
      "ready",
      "turns",
      "suspects",
      "taken",
      "setAside",
      "joins",
    ],
  },
};
