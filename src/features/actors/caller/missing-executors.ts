/** Warns about calls that wait because no process runs their type of actors. */

import { sleep } from "../../../base/async/wait.ts";
import { warn } from "../../../base/warning.ts";
import { splitName } from "../machine/state.ts";
import type { ActorAccess } from "../messages.ts";

/** The wait before the warning. It is enough for an executor that starts together with the caller. */
const WARN_AFTER_MS = 3_000;

export const describeMissingExecutor = (type: string): string =>
  `No process runs actors of the type "${type}". Pass their definition to \`join\` or \`connect\` in the option ` +
  "`actors`, or start the process that does so.";

export class MissingExecutors {
  readonly #client: ActorAccess;
  readonly #isWaiting: (type: string) => boolean;
  /** The running checks, by type. */
  readonly #checks = new Map<string, AbortController>();
  /** The types that have had no owner since their warning. */
  readonly #reported = new Set<string>();

  /** @param isWaiting whether a call waits for a type that this process does not run */
  constructor(client: ActorAccess, isWaiting: (type: string) => boolean) {
    this.#client = client;
    this.#isWaiting = isWaiting;
  }

  /** Called when a call to an actor finds no owner. */
  check(name: string): void {
    const [type] = splitName(name);
    if (this.#checks.has(type) || this.#reported.has(type)) return;
    const controller = new AbortController();
    this.#checks.set(type, controller);
    void this.#warnLater(type, controller.signal);
  }

  /** Ends the checks of the types that have an owner by now. These types can cause a warning again. */
  forget(hasOwner: (type: string) => boolean): void {
    for (const type of this.#reported) if (hasOwner(type)) this.#reported.delete(type);
    for (const type of this.#checks.keys()) if (hasOwner(type)) this.#endCheck(type);
  }

  /** Ends all checks, so that no timer is left when no call is open. */
  endChecks(): void {
    for (const type of this.#checks.keys()) this.#endCheck(type);
  }

  #endCheck(type: string): void {
    this.#checks.get(type)?.abort();
    this.#checks.delete(type);
  }

  async #warnLater(type: string, signal: AbortSignal): Promise<void> {
    const { environment, machine } = this.#client;
    await sleep(environment.clock, WARN_AFTER_MS, signal);
    if (signal.aborted) return;
    // Asks the leader, because a client that is cut off does not know of new executors. Also, an executor with a new
    // version waits for some seconds before it becomes an owner.
    const ask = () => machine().placement({ name: `${type}/` }, { signal });
    const response = this.#isWaiting(type) ? await ask().catch(() => null) : null;
    if (signal.aborted) return;
    this.#checks.delete(type);
    if (response?.hasExecutor === false) {
      this.#reported.add(type);
      (environment.warn ?? warn)("actors-missing", `${describeMissingExecutor(type)} Calls wait until their timeout.`);
    } else if (this.#isWaiting(type)) this.check(`${type}/`);
  }
}
