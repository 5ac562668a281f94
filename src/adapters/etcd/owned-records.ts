/** Records that belong to a lease of etcd, and are deleted with it. Each owner has one lease. */

import { invalidArgument } from "../../client/errors.ts";
import type { CallOptions } from "../../client/options.ts";
import type { Value } from "../../features/key-value/payloads.ts";
import { areEqual } from "../../features/key-value/plan.ts";
import { checkTtl } from "../../features/shared/checks.ts";
import { translateRejection } from "../../features/shared/retry.ts";
import { encodeText } from "../../platform/codec/bytes.ts";
import { decodeValue, encodeValue } from "../../platform/codec/value-codec.ts";
import { messageOf } from "../../platform/errors.ts";
import { type Gateway, isFailedPrecondition } from "./gateway.ts";
import { encodeStored, isLeaseMissing, type Record, type Records, type TransactionResponse } from "./records.ts";

/** The shortest time to live that etcd grants with its default settings, and the unit of all. */
const TTL_MS_MIN = 2_000;
const TTL_UNIT_MS = 1_000;

/** Returns the time to live that etcd grants. @throws ConclaveError `INVALID_ARGUMENT` */
export function roundTtlMs(ttlMs: number): number {
  try {
    checkTtl(ttlMs);
  } catch (error) {
    throw translateRejection(error);
  }
  return Math.max(TTL_MS_MIN, Math.ceil(ttlMs / TTL_UNIT_MS) * TTL_UNIT_MS);
}

/**
 * Returns the id of an owner's lease, from 2^62 to 2^63 - 1. It is computed (by the hash FNV-1a), so that a request that is sent again
 * concerns the same lease.
 */
export function leaseIdOf(owner: string): string {
  let hash = 0xcbf29ce484222325n;
  for (const byte of encodeText(owner)) hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  return String(BigInt.asUintN(62, hash) + 2n ** 62n);
}

const repeatable = (options: CallOptions) => ({ ...options, isRepeatable: true }) as const;

interface NewRecord {
  readonly owner: string;
  readonly key: string;
  readonly value: unknown;
  /** Missing if the owner has its lease already. */
  readonly ttlMs?: number;
}

export class OwnedRecords {
  readonly #gateway: Gateway;
  readonly records: Records;

  constructor(gateway: Gateway, records: Records) {
    this.#gateway = gateway;
    this.records = records;
  }

  /**
   * Creates a lease and a record, unless the owner has them already. Returns the record, followed by those in the range `also`.
   *
   * @param condition comparisons that must hold. Otherwise the record is not created
   */
  async create(
    { owner, key, value, ttlMs }: NewRecord,
    options: CallOptions,
    { condition = [], also }: { readonly condition?: readonly object[]; readonly also?: object } = {},
  ): Promise<readonly Record[]> {
    const encoded = this.records.encodeKey(key);
    const put = { key: encoded, value: encodeStored(encodePlain(value)), lease: leaseIdOf(owner) };
    const reads = [{ request_range: { key: encoded } }, ...(also === undefined ? [] : [{ request_range: also }])];
    const transaction = {
      compare: [{ key: encoded, target: "CREATE", create_revision: "0" }, ...condition],
      success: [{ request_put: put }, ...reads],
      failure: reads,
    };
    for (;;) {
      try {
        if (ttlMs !== undefined) await this.#grant(owner, ttlMs, options);
        const { responses = [] } = await this.#gateway.call<TransactionResponse>(
          "kv/txn",
          transaction,
          repeatable(options),
        );
        return responses
          .flatMap(({ response_range }) => response_range?.kvs ?? [])
          .map((raw) => this.records.decode(raw));
      } catch (error) {
        if (ttlMs === undefined || !isLeaseMissing(error)) throw error; // It expired in between.
      }
    }
  }

  async #grant(owner: string, ttlMs: number, options: CallOptions): Promise<void> {
    const request = { ID: leaseIdOf(owner), TTL: `${Math.ceil(ttlMs / TTL_UNIT_MS)}` };
    try {
      await this.#gateway.call("lease/grant", request, repeatable(options));
    } catch (error) {
      // The answer to an earlier request was lost. The caller counts the time to live from this one on.
      if (!isFailedPrecondition(error) || !(await this.renew(owner, options))) throw error;
    }
  }

  /**
   * Restarts the time to live of the owner's lease. Returns false if it has expired.
   *
   * @throws ConclaveError `INVALID_ARGUMENT` if the lease was granted for less than `ttlMs`, which etcd cannot change
   */
  async renew(owner: string, options: CallOptions, ttlMs = 0): Promise<boolean> {
    const request = { ID: leaseIdOf(owner) };
    const { TTL = "0" } = await this.#gateway.call<{ readonly TTL?: string }>(
      "lease/keepalive",
      request,
      repeatable(options),
    );
    const grantedMs = Number(TTL) * TTL_UNIT_MS;
    if (grantedMs > 0 && grantedMs < ttlMs) {
      throw invalidArgument(`etcd has granted ${grantedMs} ms, and can't extend that to ${ttlMs} ms.`);
    }
    return grantedMs > 0;
  }

  /** Deletes the owner's lease and its records. */
  async revoke(owner: string, options: CallOptions): Promise<void> {
    try {
      await this.#gateway.call("lease/revoke", { ID: leaseIdOf(owner) }, repeatable(options));
    } catch (error) {
      if (!isLeaseMissing(error)) throw error;
    }
  }

  /**
   * Writes a record if it has not changed since it was read.
   *
   * @param before null if the key did not exist
   * @param owner the owner whose lease gets the record; null deletes it
   */
  async replace(
    key: string,
    before: Record | null,
    next: { readonly owner: string; readonly value: unknown } | null,
    options: CallOptions,
  ): Promise<boolean> {
    const encoded = this.records.encodeKey(key);
    const compare = [{ key: encoded, target: "MOD", mod_revision: `${before?.revision ?? 0}` }];
    const change =
      next === null
        ? { request_delete_range: { key: encoded } }
        : { request_put: { key: encoded, value: encodeStored(encodePlain(next.value)), lease: leaseIdOf(next.owner) } };
    const callOptions = { ...options, isRepeatable: false };
    const { succeeded = false } = await this.#gateway.call<{ readonly succeeded?: boolean }>(
      "kv/txn",
      { compare, success: [change] },
      callOptions,
    );
    return succeeded;
  }
}

/** Encodes a plain value as JSON, which other programs can read, unless that would lose a part of it, such as a `Map`. */
function encodePlain(value: unknown): Value {
  try {
    const bytes = encodeValue(value);
    const json = JSON.stringify(value, (_key, part: unknown) => (typeof part === "bigint" ? null : part));
    return json !== undefined && areEqual(encodeValue(JSON.parse(json)), bytes) ? json : bytes;
  } catch (cause) {
    throw invalidArgument(messageOf(cause), cause);
  }
}

/** Decodes the value of a record. */
export const decodePlain = ({ value }: Record): unknown =>
  typeof value === "string" ? JSON.parse(value) : decodeValue(value);
