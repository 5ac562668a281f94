/** The key space of a feature on etcd. Its keys expire at their exact time, see `expiry.ts`. */

import type { CallOptions } from "../../client/options.ts";
import type { KeySpace } from "../../features/key-value/client.ts";
import type { KeyValueResults } from "../../features/key-value/responses.ts";
import { EtcdKeyValue, type EtcdKeyValueOptions } from "./key-value.ts";
import { RateLimitUpdates } from "./rate-limits.ts";

export class EtcdSpace extends EtcdKeyValue implements KeySpace {
  readonly #updates: RateLimitUpdates;

  constructor(options: EtcdKeyValueOptions & { readonly maxCalls: number }) {
    super(options);
    this.#updates = new RateLimitUpdates(this, options);
  }

  /** Uses a transaction, because etcd would report a key as existing that has expired but is not deleted yet. */
  override async delete(key: string, options: CallOptions = {}): Promise<KeyValueResults["delete"]> {
    const { results } = await this.transaction({ then: [{ delete: key }] }, options);
    return results[0] as KeyValueResults["delete"];
  }

  async clear(prefix: string): Promise<void> {
    await this.deletePrefix(prefix);
  }

  /** Only the space of rate limits has updates. */
  update(key: string, args: unknown, options: CallOptions = {}): Promise<unknown> {
    return this.#updates.add(key, args, options);
  }
}
