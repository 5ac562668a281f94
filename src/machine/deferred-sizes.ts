/**
 * The ids and the memory of timers and of attachments to leases. The replicated state keeps them, but the quota counts them as
 * memory of the machine that has set them.
 */

import { BINARY_BYTES, sizeOfText } from "./size.ts";

/** Returns the id of a machine's timer or attachment in the replicated state. Names of machines contain no colon. */
export const deferredId = (machine: string, ownId: string): string => `${machine}:${ownId}`;
export const machineOfDeferred = (id: string): string => id.slice(0, Math.max(0, id.indexOf(":")));
export const ownIdOfDeferred = (id: string): string => id.slice(id.indexOf(":") + 1);

/** The memory of a timer or an attachment, including its entries in the indexes. */
const ITEM_BYTES = 192;

/** Returns the size of a timer or an attachment. */
export const sizeOfDeferred = (id: string, data?: Uint8Array): number =>
  ITEM_BYTES + sizeOfText(id) + (data === undefined || data.byteLength === 0 ? 0 : BINARY_BYTES + data.byteLength);

/**
 * The timers or attachments that a command is about to set, by id without the machine's prefix. Null clears the timer
 * or attachment.
 */
export type DeferredChanges = ReadonlyMap<string, { readonly data: Uint8Array } | null>;

export class DeferredSizes {
  readonly #dataOf: (id: string) => Uint8Array | undefined;
  #bytes = 0;
  readonly #byMachine = new Map<string, number>();

  /** @param dataOf returns the data of an item, if it exists */
  constructor(dataOf: (id: string) => Uint8Array | undefined) {
    this.#dataOf = dataOf;
  }

  get bytes(): number {
    return this.#bytes;
  }

  bytesOf(machine: string): number {
    return this.#byMachine.get(machine) ?? 0;
  }

  /** Returns by how much the changes would increase `bytes`. */
  growthOf(machine: string, changes?: DeferredChanges): number {
    if (changes === undefined || changes.size === 0) return 0;
    let growth = 0;
    for (const [ownId, item] of changes) {
      const id = deferredId(machine, ownId);
      const current = this.#dataOf(id);
      if (item !== null) growth += sizeOfDeferred(id, item.data);
      if (current !== undefined) growth -= sizeOfDeferred(id, current);
    }
    return growth;
  }

  /** @param bytes negative for an item that is removed */
  add(id: string, bytes: number): void {
    const machine = machineOfDeferred(id);
    const sum = this.bytesOf(machine) + bytes;
    this.#bytes += bytes;
    if (sum === 0) this.#byMachine.delete(machine);
    else this.#byMachine.set(machine, sum);
  }
}
