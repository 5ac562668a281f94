/** Sends the acknowledgements of the jobs of a worker that end in the same turn as one command. */

import type { ClientOf } from "../../client/machine-client.ts";
import type { CallOptions } from "../../client/options.ts";
import { runSoon } from "../../platform/runtime/clock.ts";
import { MAX_TAKE_COUNT } from "./arguments.ts";
import type { queues } from "./machine.ts";
import type { Ack } from "./records.ts";

/** One with a larger result and progress is sent alone. */
const MAX_SHARED_BYTES = 2 * 1024;

interface Waiting {
  readonly ack: Ack;
  readonly options: CallOptions;
  resolve(isDone: boolean | Promise<boolean>): void;
}

export class Acks {
  readonly #machine: () => ClientOf<typeof queues>;
  readonly #queue: string;
  #waiting: Waiting[] = [];

  constructor(machine: () => ClientOf<typeof queues>, queue: string) {
    this.#machine = machine;
    this.#queue = queue;
  }

  /** Like the command `ack`. */
  ack(ack: Ack, options: CallOptions): Promise<boolean> {
    const bytes = (ack.result?.byteLength ?? 0) + (ack.progress?.byteLength ?? 0);
    if (bytes > MAX_SHARED_BYTES) return this.#machine().ack(ack, options);
    return new Promise((resolve) => {
      const count = this.#waiting.push({ ack, options, resolve });
      if (count === 1) runSoon(() => this.#flush());
      else if (count === MAX_TAKE_COUNT) this.#flush();
    });
  }

  #flush(): void {
    const all = this.#waiting;
    this.#waiting = [];
    const sendEach = (): void => {
      for (const { ack, options, resolve } of all) resolve(this.#machine().ack(ack, options));
    };
    if (all.length <= 1) {
      sendEach();
      return;
    }
    const acks = all.map(({ ack: { queue: _, ...ack } }) => ack);
    const resolveAll = (answers: readonly boolean[]): void => {
      for (const [i, { resolve }] of all.entries()) resolve(answers[i] === true);
    };
    // An acknowledgement can be repeated. So after an error, each gets its own outcome.
    this.#machine().ackBulk({ queue: this.#queue, acks }).then(resolveAll, sendEach);
  }
}
