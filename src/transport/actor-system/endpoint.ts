/** A process known by its URL: the link to it, or the frames that wait for one. */

import type { ClientEnvironment } from "../../base/environment.ts";
import { type Closing, Dialer, type Link, type LinkOwner, type RedialDelays, type Routes } from "../link/index.ts";
import type { Peer } from "./actor.ts";

/** The maximum number of frames that wait for a link. */
const MAX_WAITING = 1_000;

export interface LinkWatcher {
  /** The link to `peer` was opened or lost. `url` is null if the peer does not listen. */
  link(up: boolean, url: string | null, peer: Peer): void;
}

export class Endpoint {
  readonly url: string;
  readonly watchers = new Set<LinkWatcher>();
  /**
   * Whether `link-up` was emitted, and the link was not lost after that. It stays true while one link replaces another.
   */
  isReportedUp = false;
  readonly #dialer: Dialer;
  #link: Link | null = null;
  #keepers = 0;
  #waiting: Uint8Array[] = [];
  #isStopped = false;

  constructor(url: string, environment: ClientEnvironment, owner: LinkOwner, backoff: RedialDelays, routes?: Routes) {
    this.url = url;
    const isLinkWanted = (): boolean => (this.#keepers > 0 || this.#waiting.length > 0) && this.#link === null;
    this.#dialer = new Dialer(environment, owner, url, backoff, isLinkWanted, routes);
  }

  get link(): Link | null {
    return this.#link;
  }

  /** The link that this side has made or is making. */
  get dialedLink(): Link | null {
    return this.#dialer.link;
  }

  /**
   * Returns the link that carries the frame, this endpoint if the frame waits for a link, or null if it can't be sent.
   */
  send(frame: Uint8Array): Link | Endpoint | null {
    if (this.#link !== null) return this.#link.send(frame) ? this.#link : null;
    if (this.#isStopped || this.#waiting.length >= MAX_WAITING) return null;
    this.#waiting.push(frame);
    this.#dialer.dial();
    return this;
  }

  /** Removes a frame that waits for a link. Returns false if it does not wait. */
  withdraw(frame: Uint8Array): boolean {
    const index = this.#waiting.indexOf(frame);
    if (index >= 0) this.#waiting.splice(index, 1);
    return index >= 0;
  }

  /** True if nothing needs this endpoint, so that it can be forgotten. */
  get isIdle(): boolean {
    return this.#link === null && this.#keepers === 0 && this.#waiting.length === 0 && !this.#dialer.isDialing;
  }

  /** The age of this side's current attempt to connect; null if there is no attempt, or if a link exists. */
  get dialingMs(): number | null {
    return this.#link === null && this.#dialer.isDialing ? this.#dialer.attemptAgeMs : null;
  }

  /** Keeps a link open until each `keep` has a matching `release`. */
  keep(): void {
    this.#keepers++;
    if (this.#link === null) this.#dialer.dial();
  }

  /** Returns true if the link is no longer kept. */
  release(): boolean {
    this.#keepers--;
    return this.#keepers === 0;
  }

  attach(link: Link): void {
    this.#link = link;
    this.#dialer.pause();
    for (const frame of this.#waiting.splice(0)) link.send(frame);
  }

  detach(closing: Closing | null): void {
    this.#link = null;
    this.#dialer.retry(closing);
  }

  /** Drops the frames that wait, after an attempt to connect has failed. */
  dropWaiting(): void {
    this.#waiting = [];
  }

  stop(code: number, reason: string): void {
    this.#isStopped = true;
    this.#keepers = 0;
    this.#dialer.stop(code, reason);
    this.#link?.close(code, reason);
  }
}
