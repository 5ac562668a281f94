/**
 * Records (Conclave's internal keys in etcd) that belong to an etcd lease, and are deleted with it. Each owner has one
 * lease.
 */

import { encodeText } from "../../base/codec/bytes.ts";
import { toJsonOrBytes } from "../../base/codec/program-values.ts";
import { decodeValue } from "../../base/codec/value-codec.ts";
import type { CallOptions } from "../../client/options.ts";
import { encodeStored, type Record, Records } from "./records.ts";

/**
 * Returns the id of an owner's lease, from 2^62 to 2^63 - 1. The id is a hash (FNV-1a) of the owner, so that a repeated
 * request refers to the same lease.
 */
export function leaseIdOf(owner: string): string {
  let hash = 0xcbf29ce484222325n;
  for (const byte of encodeText(owner)) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  return String(BigInt.asUintN(62, hash) + 2n ** 62n);
}

interface NewRecord {
  readonly owner: string;
  readonly key: string;
  readonly value: unknown;
}

export class OwnedRecords extends Records {
  /**
   * Creates a record, unless the owner has it already. Returns the record, followed by the records in the range `also`.
   *
   * @param condition comparisons that must hold. Otherwise the record is not created
   * @throws ConclaveError `LOST` if the owner's lease has ended
   */
  async create(
    { owner, key, value }: NewRecord,
    options: CallOptions,
    { condition = [], also }: { readonly condition?: readonly object[]; readonly also?: object } = {},
  ): Promise<readonly Record[]> {
    const encoded = this.encodeKey(key);
    const put = { key: encoded, value: encodeStored(toJsonOrBytes("value", value)), lease: leaseIdOf(owner) };
    const reads = [{ request_range: { key: encoded } }, ...(also === undefined ? [] : [{ request_range: also }])];
    const transaction = {
      compare: [{ key: encoded, target: "CREATE", create_revision: "0" }, ...condition],
      success: [{ request_put: put }, ...reads],
      failure: reads,
    };
    return (await this.transact(transaction, { ...options, isRepeatable: true })).entries;
  }

  /** Replaces the value of a record. Returns false if it has changed since it was read. */
  async replace(before: Record, { owner, value }: Omit<NewRecord, "key">, options: CallOptions): Promise<boolean> {
    const key = this.encodeKey(before.key);
    const compare = [{ key, target: "MOD", mod_revision: `${before.revision}` }];
    const put = { key, value: encodeStored(toJsonOrBytes("value", value)), lease: leaseIdOf(owner) };
    const transaction = { compare, success: [{ request_put: put }] };
    return (await this.transact(transaction, { ...options, isRepeatable: false })).succeeded;
  }
}

/** Decodes the value of a record. */
export const decodePlain = ({ value }: Record): unknown =>
  typeof value === "string" ? JSON.parse(value) : decodeValue(value as Uint8Array);
