/**
 * Lets a workload switch a shortage of capacity on and off. During a shortage, any begun work takes more than is free,
 * but the quotas reject no command. A model then knows which queues are held back, without the sizes of their jobs.
 */

import type { State } from "../../../../../src/features/queue/machine/state.ts";
import type { Worker } from "../../../workload.ts";
import type { LogObserver } from "../log-observer.ts";

/** The shortage lasts while this queue is paused, so that it is part of the replicated state. */
const SWITCH = "shortage";
const HUGE = { bytes: 1e15, payloadBytes: 1e15 };

/** Lets a state report huge sizes of begun work during a shortage. */
export function withShortages(state: State): State {
  const sizeOf = state.begun.sizeOf.bind(state.begun);
  state.begun.sizeOf = (name) => (sizeOf(name).bytes > 0 && state.queues.get(SWITCH)?.row.pause ? HUGE : sizeOf(name));
  return state;
}

export class Shortage {
  /** According to the log. */
  isOn = false;

  constructor(log: LogObserver) {
    log.on("queues", (event) => {
      if (event.type !== "command" || event.result.type !== "done") return;
      if ((event.args as { readonly queue?: string } | undefined)?.queue === SWITCH) this.isOn = event.name === "pause";
    });
  }

  set({ client }: Worker, isOn: boolean): Promise<void> {
    return client.queue(SWITCH)[isOn ? "pause" : "resume"]();
  }
}
