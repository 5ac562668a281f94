/** The arguments that a client sends to the machine of actors while cluster version 1 is active. */

import type { SaveRequest } from "./machine/machine.ts";
import type { ActorTimer } from "./machine/state.ts";

const isDated = (timer: ActorTimer | number): timer is ActorTimer =>
  typeof timer !== "number" && "isTimeOfDay" in timer;
const toDelay = ({ isTimeOfDay: _, ...timer }: ActorTimer): ActorTimer => timer;

/** Leaves out the fields that version 1 rejects. */
function toEarlierSave(request: SaveRequest): SaveRequest | undefined {
  const { actor } = request;
  if (!(request.ownCalls || request.formerJoins || actor?.timers.some(isDated))) return undefined;
  const { ownCalls: _ownCalls, formerJoins: _formerJoins, ...save } = request;
  return {
    ...save,
    actor: actor && { ...actor, timers: actor.timers.map((timer) => (isDated(timer) ? toDelay(timer) : timer)) },
  };
}

export const EARLIER_ACTOR_ARGS = { save: toEarlierSave };
