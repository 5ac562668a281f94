/** Chooses the address at which the other replicas reach this one. */

import type { StorageOptions } from "../../join/storage.ts";
import type { Resolver } from "../../platform/runtime/environment.ts";
import { ipVersionOf, isLocalAddress, isWildcard, withHost } from "../../server/discovery/search.ts";

export interface Address {
  /** The address on which to listen. */
  readonly host: string;
  urlAt(port: number): string;
}

/** @param toDatabase the own address of the connection to the database */
export function findAddress(
  { host, url }: Pick<StorageOptions, "host" | "url">,
  toDatabase: string | undefined,
  resolver: Pick<Resolver, "getOwnAddresses">,
): Address {
  if (url !== undefined) return { host: host ?? "0.0.0.0", urlAt: () => url };
  const own = host === undefined || isWildcard(host) ? findOwn(toDatabase, resolver) : host.replace(/^\[|\]$/g, "");
  return { host: host ?? own, urlAt: (port) => withHost(`ws://host:${port}`, own) };
}

/** A database on this host may be a proxy beside each replica, so the others may still be on other hosts. */
function findOwn(toDatabase: string | undefined, resolver: Pick<Resolver, "getOwnAddresses">): string {
  if (toDatabase !== undefined && !isLocalAddress(toDatabase)) return toDatabase;
  const all = resolver.getOwnAddresses().filter((address) => !isLocalAddress(address));
  return all.find((address) => ipVersionOf(address) === 4) ?? all[0] ?? "127.0.0.1";
}
