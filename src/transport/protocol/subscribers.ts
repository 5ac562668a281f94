/** The clients that a directory or a node notifies of every new leader. */

import type { Peer } from "../actor-system/index.ts";
import { CLIENT_ACTOR, clientProtocol } from "./client.ts";
import type { LeaderView } from "./leader.ts";

/**
 * The maximum number of notifications in one turn. Notifying thousands of clients at once would delay heartbeats, and
 * cause an election.
 */
const MAX_PER_TURN = 100;

export class Subscribers {
  /** Each subscriber's process, with the name of its actor. */
  readonly #names = new Map<Peer, string>();
  readonly #continueLater: () => void;
  /** The notification in progress, and the subscribers that have not received it. */
  #notification: { readonly view: LeaderView; readonly remaining: Iterator<readonly [Peer, string]> } | null = null;

  /** @param continueLater has to call `run` in a later turn */
  constructor(continueLater: () => void) {
    this.#continueLater = continueLater;
  }

  add(peer: Peer, name: string): void {
    this.#names.set(peer, name === "" ? CLIENT_ACTOR : name);
  }

  remove(peer: Peer): void {
    this.#names.delete(peer);
  }

  /**
   * Sends the leader to all subscribers. A subscriber that has not received the previous notification yet gets only
   * this new notification.
   */
  tell(view: LeaderView): void {
    this.#notification = { view, remaining: this.#names.entries() };
    this.run();
  }

  /** Continues with the next subscribers. */
  run(): void {
    if (this.#notification === null) return;
    const { view, remaining } = this.#notification;
    for (let count = 0; count < MAX_PER_TURN; count++) {
      const next = remaining.next();
      if (next.done === true) {
        this.#notification = null;
        return;
      }
      const [peer, name] = next.value;
      peer.ref(name, clientProtocol).tell({ type: "leader", view });
    }
    this.#continueLater();
  }
}
