/** An index: the scheduled and one-way calls that keep failing, and are neither set aside nor removed by an operator. */

import { emptyTree } from "../../../base/collections/tree.ts";

/** A call keeps failing from this many failures on. The delays between them add up to more than 8 minutes. */
const MIN_FAILURES = 10;

export interface CallKey {
  /** The type and the id of the actor. */
  readonly name: string;
  readonly id: string;
}

export const keepsFailing = (call: { readonly failures: number } | undefined): boolean =>
  call !== undefined && call.failures >= MIN_FAILURES;

const compare = (a: string, b: string): number => (a < b ? -1 : Number(a > b));

export class FailingCalls {
  /** Sorted, so that all nodes have the same order, even after one of them has loaded a snapshot. */
  readonly #calls = emptyTree<CallKey, undefined>((a, b) => compare(a.id, b.id) || compare(a.name, b.name));
  readonly #isListed: (call: CallKey) => boolean;

  /** @param isListed reads from the tables whether a call belongs into this index */
  constructor(isListed: (call: CallKey) => boolean) {
    this.#isListed = isListed;
  }

  get size(): number {
    return this.#calls.size;
  }

  /** Has to be called after each change of a record that can add these calls to the index, or remove them. */
  update(...calls: readonly (CallKey | undefined)[]): void {
    for (const call of calls) {
      if (call === undefined) continue;
      const key = { name: call.name, id: call.id };
      if (this.#isListed(key)) this.#calls.set(key, undefined);
      else this.#calls.delete(key);
    }
  }

  find(id: string): CallKey | undefined {
    const call = this.#calls.nextHigherKey({ id, name: "" });
    return call?.id === id ? call : undefined;
  }

  /** Returns up to `limit` calls that are sorted after a call, or the first calls. */
  list(after: CallKey | undefined, limit: number): CallKey[] {
    const calls: CallKey[] = [];
    for (let call = this.#calls.nextHigherKey(after); call !== undefined; call = this.#calls.nextHigherKey(call)) {
      if (calls.push(call) === limit) break;
    }
    return calls;
  }
}
