/** The rules of actors in cluster version 1, where they differ from the current rules. */

import type { CommandContext, EarlierRules } from "../../../machine/typed/definition.ts";
import { args, fields } from "../../shared/arguments.ts";
import { createSaveFields, TIMER_FIELDS } from "./arguments.ts";
import { resumeSetAside } from "./due-actors.ts";
import type { DueCall, DueNotice, State } from "./state.ts";

/** Version 1 sets a one-way call aside after this many failures. The delays between them add up to about a day. */
export const MAX_FAILURES = 36;

export const hasFailedTooOften = (
  { failures }: Pick<DueCall, "failures">,
  { version }: CommandContext<never>,
): boolean => version === 1 && failures >= MAX_FAILURES;

export const actorsVersion1: EarlierRules<State, DueNotice> = {
  args: { save: args(createSaveFields(fields(TIMER_FIELDS))) },
  commands: {
    /** Ignores the calls that keep failing. */
    resumeSetAside: (state, { id, isDiscarded }: Pick<DueCall, "id" | "isDiscarded">, context): boolean =>
      resumeSetAside(state, id, isDiscarded, context),
  },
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
