/**
 * Lets all jobs of a client advance in the same callback of the event loop. A client sends its commands after each
 * callback, so with a callback for each job, each step would take a message and a log entry of its own.
 */

import type { QueueAccess } from "../../feed.ts";

const turns = new WeakMap<QueueAccess, Promise<void>>();

/** Resolves in a later turn of the event loop, when all microtasks of this turn have run. */
export function nextTurn(client: QueueAccess): Promise<void> {
  let turn = turns.get(client);
  if (turn === undefined) {
    turn = new Promise((resolve) =>
      client.environment.clock.defer(() => {
        turns.delete(client);
        resolve();
      }),
    );
    turns.set(client, turn);
  }
  return turn;
}
