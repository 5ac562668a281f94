/** The leases, and the keys that depend on them, according to the log. */

import type { LeaseChange } from "../../../../features/lease/machine.ts";
import type { FeatureContext } from "./feature.ts";
import type { GrantLog } from "./grant-checker.ts";
import type { MachineReader, ObservedMachineEvent } from "./log-observer.ts";

/** All leases have this name as a grant. */
export const LEASE = "lease";

export class LeaseLog implements GrantLog {
  onEnd: (name: string) => void = () => {};
  readonly #context: FeatureContext;
  readonly #tokenOfOwner = new Map<string, number>();
  /** In the order in which they were granted. */
  readonly #tokens: number[] = [];
  readonly #endedTokens = new Set<number>();
  /** The token of the lease that each key depends on. */
  readonly #keys = new Map<string, number>();
  #revision = 0;

  constructor(context: FeatureContext) {
    this.#context = context;
    context.log.on("leases", (event, machine) => this.#applied(event, machine));
  }

  isHolder(name: string, token: number): boolean {
    return this.getPosition(name, token) > 0 && !this.#endedTokens.has(token);
  }

  getPosition(_name: string, token: number): number {
    return 1 + this.#tokens.indexOf(token);
  }

  #applied(event: ObservedMachineEvent, machine: MachineReader): void {
    if (event.type === "timer") this.#end(event.id);
    else {
      const { owner = "" } = (event.args ?? {}) as { readonly owner?: string };
      if (event.name === "grant" && event.result.type === "done") {
        this.#granted(owner, (event.result.value as { readonly token: number }).token);
      }
      if (event.name === "revoke") this.#end(owner);
    }
    for (const { revision, change } of machine.getChanges<LeaseChange>(this.#revision + 1)) {
      this.#revision = revision;
      this.#checkChange(change);
    }
  }

  #granted(owner: string, token: number): void {
    if (this.#tokenOfOwner.get(owner) === token) return; // The client has repeated its request.
    const newest = this.#tokens.at(-1) ?? 0;
    if (token <= newest) {
      this.#context.report("fencing-tokens", `a lease is granted with token ${token} after ${newest}`);
    }
    this.#tokenOfOwner.set(owner, token);
    this.#tokens.push(token);
  }

  #end(owner: string): void {
    this.#endedTokens.add(this.#tokenOfOwner.get(owner) ?? 0);
    this.onEnd(LEASE);
  }

  #checkChange({ type, key, token }: LeaseChange): void {
    if (type === "put") {
      this.#keys.set(key, token);
      return;
    }
    const current = this.#keys.get(key);
    if (current !== token) {
      const detail = `"${key}" is deleted with lease ${token}, but depends on lease ${current}`;
      this.#context.report("changes-exact", detail);
    }
    this.#keys.delete(key);
  }
}
