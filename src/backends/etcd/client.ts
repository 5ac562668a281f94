/** The client of an etcd cluster. */

/// <reference lib="esnext.disposable" preserve="true" />

import { addAsyncStacks } from "../../base/api/async-stacks.ts";
import type { OptionTypes } from "../../base/api/options.ts";
import { rejectCloseOptions } from "../../base/api/options.ts";
import { readText } from "../../base/api/settings.ts";
import { standardClock, standardRandom } from "../../base/async/clock.ts";
import { invalidArgument } from "../../base/errors.ts";
import { mayHaveSecret, redact } from "../../base/redact.ts";
import { SHORT_TIMEOUT_MS } from "../../client/call.ts";
import { checkTtl, Leases } from "../../client/leases.ts";
import type { ClientOptions } from "../../client/options.ts";
import { checkMaxClose } from "../../client/started-work.ts";
import { BaseClient } from "../../features/base-client.ts";
import { schedules } from "../../features/schedule/machine.ts";
import { HttpClient } from "../../os/network/http.ts";
import { network } from "../../os/network/network.ts";
import { EtcdApi } from "./api.ts";
import { SharedLeases } from "./expiry.ts";
import { EtcdKeyValue } from "./key-value.ts";
import { EtcdLeases } from "./leases.ts";
import { etcdLocks } from "./locks.ts";
import { OwnedRecords } from "./owned-records.ts";
import { RECORD_MARK } from "./records.ts";
import { etcdRuns } from "./runs.ts";
import { EtcdSpace } from "./space.ts";
import { notOnEtcd, UNSUPPORTED } from "./unsupported.ts";

/** Options of `connect` for etcd. */
export interface EtcdOptions
  extends Pick<ClientOptions, "maxKeyBytes" | "maxValueBytes" | "maxCalls" | "ttlMs" | "maxCloseMs"> {
  /**
   * The URLs of the members of the etcd cluster, `http://host:2379` or `https://host:2379`. One reachable member is
   * enough.
   */
  readonly nodes: readonly string[];
  /**
   * The first characters of all keys in etcd. Clients with different prefixes have separate keys, locks and leases,
   * unless one prefix is the start of the other. Default: "".
   */
  readonly prefix?: string;
  /** The timeout of calls that set none. Default 5,000 ms. */
  readonly timeoutMs?: number;
  /** The name and password of a user, if etcd has users. */
  readonly user?: { readonly name: string; readonly password: string };
  /**
   * The paths of PEM files: the authority of etcd's certificates, and for mutual TLS the certificate of this client
   * with its key.
   */
  readonly tls?: { readonly ca?: string; readonly cert?: string; readonly key?: string };
}

export const ETCD_OPTIONS: OptionTypes<EtcdOptions> = {
  nodes: "string[]",
  prefix: "string?",
  user: { name: "string", password: "string" },
  tls: { ca: "string?", cert: "string?", key: "string?" },
  timeoutMs: "number?",
  maxKeyBytes: "number?",
  maxValueBytes: "number?",
  maxCalls: "number?",
  ttlMs: "number?",
  maxCloseMs: "number?",
};

const DEFAULT_MAX_CALLS = 10_000;

/**
 * A connection to an etcd cluster, as returned by `connect` from `conclave/etcd`. It has those methods of Conclave's
 * client that work on etcd.
 *
 * @example
 * ```ts
 * import type { EtcdClient } from "conclave/etcd";
 *
 * const countView = (etcd: EtcdClient, page: string): Promise<number> => etcd.counter(`pages/${page}`).add();
 * ```
 */
export class EtcdClient extends BaseClient {
  readonly #api: EtcdApi;
  #closing: Promise<void> | null = null;

  static {
    addAsyncStacks(EtcdClient.prototype);
  }

  /** @internal Use `connect`. */
  constructor({ nodes, prefix = "", user, tls, ...options }: EtcdOptions) {
    const base = { clock: standardClock, random: standardRandom, network };
    const { timeoutMs = SHORT_TIMEOUT_MS, maxCalls = DEFAULT_MAX_CALLS } = options;
    const urls = parseUrls(nodes);
    checkSecurity(urls, user, tls);
    checkPrefix(prefix);
    checkTtl(options.ttlMs);
    checkMaxClose(options.maxCloseMs);
    const api = new EtcdApi({ environment: base, http: new HttpClient(tls), urls, user, timeoutMs, maxCalls });
    const { environment } = api;
    const owned = (kind: string): OwnedRecords => new OwnedRecords(api, `${prefix}${RECORD_MARK}${kind}/`);
    const leaseBackend = new EtcdLeases(api, owned("leases"));
    const leases = new Leases(environment, leaseBackend, options.ttlMs);
    const store = { ...options, environment, api, prefix, timeoutMs, maxCalls, leases };
    const shared = new SharedLeases(api);
    const spaces = new Map<string, EtcdSpace>();
    const space = (name: string): EtcdSpace => {
      const found = spaces.get(name) ?? new EtcdSpace({ ...store, space: { name, leases: shared } });
      spaces.set(name, found);
      return found;
    };
    super({
      environment,
      store: new EtcdKeyValue(store),
      locks: etcdLocks(owned("locks"), leaseBackend, environment),
      leases,
      runs: etcdRuns(space(schedules.name)),
      space,
      maxCloseMs: options.maxCloseMs,
    });
    this.#api = api;
  }

  /**
   * Stops the singletons, and waits up to `maxCloseMs` for their functions, for cron jobs, `runOnce` and the holders of
   * locks. Then releases all leaderships and leases, and closes the connections. Open calls fail with `CLOSED`, or with
   * `UNKNOWN_OUTCOME` if they were sent.
   *
   * @example
   * ```ts
   * import { connect } from "conclave/etcd";
   *
   * const client = await connect({ nodes: ["http://10.0.0.1:2379"] });
   * await client.close();
   * ```
   */
  close(...rest: []): Promise<void> {
    const rejected = rejectCloseOptions(rest);
    if (rejected !== null) return rejected;
    this.#closing ??= this.#close();
    return this.#closing;
  }

  /**
   * Closes the client at the end of a block.
   *
   * @example
   * ```ts
   * import { connect } from "conclave/etcd";
   *
   * await using client = await connect({ nodes: ["http://10.0.0.1:2379"] });
   * ```
   */
  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    const finished = this.work.close();
    if (finished !== null) await finished;
    await this.leases.close(this.work.releaseMs);
    this.#api.close();
  }
}

// TypeScript reports the use of these members. For programs in JavaScript, these getters throw `NOT_SUPPORTED`.
for (const [name, feature] of Object.entries(UNSUPPORTED)) {
  Object.defineProperty(EtcdClient.prototype, name, {
    get: () => {
      throw notOnEtcd(`client.${name}`, feature);
    },
  });
}

/** @throws ConclaveError `INVALID_ARGUMENT` */
function parseUrls(nodes: readonly string[]): URL[] {
  if (nodes.length === 0) throw invalidArgument("Set `nodes` to the URLs of etcd.");
  if (nodes.some(mayHaveSecret)) throw invalidArgument("A user in a URL has no effect. Pass it as `user`.");
  return nodes.map((node) => {
    const url = URL.canParse(node) ? new URL(node) : null;
    if (url?.protocol === "http:" || url?.protocol === "https:") return url;
    throw invalidArgument(`"${node}" is not a URL like http://10.0.0.1:2379.`);
  });
}

/**
 * Neither keeps nor removes the stray characters of a prefix, because the data might be under either form.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
function checkPrefix(prefix: string): void {
  if (readText(prefix) === prefix) return;
  throw invalidArgument(
    `The prefix ${redact(JSON.stringify(prefix))} has quotes or white space around it, so it would not find the keys of ` +
      'other clients. Remove them. If keys already have this prefix, copy them with "etcdctl make-mirror --dest-prefix".',
  );
}

/** @throws ConclaveError `INVALID_ARGUMENT` if an option can't take effect */
function checkSecurity(urls: readonly URL[], user: EtcdOptions["user"], tls: EtcdOptions["tls"]): void {
  const plain = urls.find(({ protocol }) => protocol === "http:");
  if (tls !== undefined && plain !== undefined) {
    throw invalidArgument(`\`tls\` has no effect on ${plain.origin}. Write https:// for http://, or leave it out.`);
  }
  if (user === undefined || (user.name !== "" && user.password !== "")) return;
  throw invalidArgument("`user` needs a `name` and a `password` that are not empty. Set both, or leave it out.");
}
