/** `Resolver` over the name service and the network interfaces of the operating system. */

import { lookup } from "node:dns/promises";
import { hostname, networkInterfaces } from "node:os";
import type { Resolver } from "../../base/environment.ts";
import { readBootId } from "../process/host.ts";
import { isPermitted, requirePermissions } from "../process/permissions.ts";

/**
 * The running lookups by name. A lookup can't be cancelled, so a caller that gives up and asks again shares the running
 * lookup. Otherwise lookups would pile up in the thread pool.
 */
const pending = new Map<string, Promise<string[]>>();

const lookUp = (name: string): Promise<string[]> =>
  lookup(name, { all: true }).then(
    (found) => found.map(({ address }) => address),
    (error) => (["ENOTFOUND", "ENODATA"].includes(error.code) ? [] : Promise.reject(error)),
  );

export const resolver: Resolver = {
  lookup(name) {
    const addresses = pending.get(name) ?? lookUp(name).finally(() => pending.delete(name));
    pending.set(name, addresses);
    return addresses;
  },

  getOwnAddresses() {
    requirePermissions("find its own address", [{ name: "sys", kind: "networkInterfaces" }]);
    return Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address));
  },

  getHostName: () => (isPermitted({ name: "sys", kind: "hostname" }) ? hostname() : null),

  // Deno would need `--allow-all` to read the boot id.
  getHostId: async () => ("Deno" in globalThis ? null : (await readBootId()) || null),
};
