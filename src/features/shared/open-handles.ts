/** The locks, leases and jobs that a client holds, and those that it waits for. All are released when the client is closed. */

import { closedError } from "../../client/errors.ts";
import type { Clock } from "../../platform/runtime/environment.ts";

/** Closing a client waits at most this time for the releases. What the cluster has not released by then expires later. */
const RELEASE_TIMEOUT_MS = 500;

/** Something that the cluster has granted to this client. */
export interface Handle {
  /** Aborted when this client no longer holds it. */
  readonly signal: AbortSignal;
  /** Never rejects. */
  release(): Promise<void>;
}

export class OpenHandles {
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #handles = new Set<Handle>();
  /** A promise for the end of each wait, by the controller that cancels it. */
  readonly #waits = new Map<AbortController, Promise<void>>();
  /** Releases that the cluster has not confirmed yet. */
  readonly #releases = new Set<Promise<void>>();
  #isClosing = false;

  constructor(clock: Pick<Clock, "setTimer">) {
    this.#clock = clock;
  }

  get isClosing(): boolean {
    return this.#isClosing;
  }

  add<H extends Handle>(handle: H): H {
    const { signal } = handle;
    if (this.#isClosing) this.addRelease(handle.release());
    else if (!signal.aborted) {
      this.#handles.add(handle);
      signal.addEventListener("abort", () => this.#handles.delete(handle), { once: true });
    }
    return handle;
  }

  /** Registers a wait, to be cancelled when the client is closed. Returns a function to call when it has ended. */
  addWait(controller: AbortController): () => void {
    if (this.#isClosing) controller.abort(closedError());
    let resolve: () => void = () => {};
    const ended = new Promise<void>((onEnd) => {
      resolve = onEnd;
    });
    this.#waits.set(controller, ended);
    return () => {
      this.#waits.delete(controller);
      resolve();
    };
  }

  /** Closing the client waits for this release. */
  addRelease(release: Promise<void>): void {
    this.#releases.add(release);
    const remove = (): void => void this.#releases.delete(release);
    release.then(remove, remove);
  }

  /** Releases all handles and cancels all waits. Returns null if there is nothing to wait for. */
  releaseAll(): Promise<void> | null {
    this.#isClosing = true;
    for (const [controller, ended] of this.#waits) {
      this.addRelease(ended);
      controller.abort(closedError());
    }
    for (const handle of this.#handles) this.addRelease(handle.release());
    if (this.#releases.size === 0) return null;
    return new Promise<void>((resolve) => {
      const timer = this.#clock.setTimer(RELEASE_TIMEOUT_MS, resolve);
      void this.#allReleased().then(() => {
        timer.cancel();
        resolve();
      });
    });
  }

  async #allReleased(): Promise<void> {
    while (this.#releases.size > 0) await Promise.allSettled(this.#releases);
  }
}
