/** The quotas as one machine sees them. Commands, queries and the leader all ask it, and so get the same answers. */

import type { QuotaOwner } from "../../transport/protocol/outcome.ts";
import type { Capacity, Claim, Growth, Quota, WorkKind } from "../quota.ts";
import type { QuotaReader } from "./definition.ts";
import type { Tables } from "./tables.ts";

/** Valid for one command or query. */
export class MachineQuota implements QuotaReader {
  readonly #machine: string;
  readonly #tables: Tables;
  readonly #quota: Quota;
  #capacity: Capacity | undefined;

  constructor(machine: string, tables: Tables, quota: Quota) {
    this.#machine = machine;
    this.#tables = tables;
    this.#quota = quota;
  }

  get quotaBytes(): number {
    return this.#quota.bytes;
  }

  get historyBytes(): number {
    return this.#getCapacity().historyBytes;
  }

  get historyPayloadBytes(): number {
    return this.#getCapacity().historyPayloadBytes;
  }

  get failureBytes(): number {
    return this.#getCapacity().evictableBytes.failures;
  }

  get failureDiskBytes(): number {
    return this.#getCapacity().failureDiskBytes;
  }

  findShortage(kind: WorkKind, name: string, growth: Growth): QuotaOwner | null {
    return this.#quota.findShortage(kind, this.toClaim(growth, name));
  }

  protected toClaim({ bytes, payloadBytes }: Growth, name?: string): Claim {
    const { canHavePayloads, evictable } = this.#tables;
    const machineBytes = this.#tables.bytes - evictable.bytes;
    const share = (hasPayloads: boolean) => this.#tables.chargedShare(hasPayloads, name);
    return { machine: this.#machine, machineBytes, canHavePayloads, bytes, payloadBytes, share };
  }

  /** The capacity does not change during a command, and computing it visits all machines. */
  #getCapacity(): Capacity {
    this.#capacity ??= this.#quota.capacity;
    return this.#capacity;
  }
}
