/**
 * The same client over an existing etcd cluster: `conclave/etcd`. Runs on Node, Deno and Bun.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import { connect } from "conclave/etcd";
 *
 * const client = await connect({ nodes: ["http://127.0.0.1:2379"] });
 * await client.close();
 * ```
 */

import { checkOptions } from "../../base/api/options.ts";
import { readSettings } from "../../base/api/settings.ts";
import { ETCD_OPTIONS, EtcdClient, type EtcdOptions } from "./client.ts";
import { notOnEtcd } from "./unsupported.ts";

export * from "../../features/base-exports.ts";
export type { EtcdClient, EtcdOptions } from "./client.ts";

/**
 * Connects to an etcd cluster. Resolves at once: calls wait, within their deadline, for a member to respond.
 *
 * @experimental Any release can change or remove this API.
 *
 * @example
 * ```ts
 * import { connect } from "conclave/etcd";
 *
 * const client = await connect({ nodes: ["http://10.0.0.1:2379", "http://10.0.0.2:2379"], prefix: "shop/" });
 * await client.close();
 * ```
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if no address is given, or one can't be read; `SECRET_INVALID`;
 * `NOT_SUPPORTED` with the option `actors`
 */
export async function connect(options: EtcdOptions): Promise<EtcdClient> {
  if (Object(options).actors !== undefined) throw notOnEtcd('The option "actors" of connect', "actors");
  checkOptions("connect", options, ETCD_OPTIONS);
  return new EtcdClient(readSettings(options));
}
