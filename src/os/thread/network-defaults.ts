/**
 * The defaults of `node:tls`, `node:dns` and `node:net` that decide which server a connection reaches and trusts. Each
 * thread has its own, so a new thread lacks those that the program has set.
 */

import dns from "node:dns";
import net from "node:net";
import tls from "node:tls";
import { isPermitted } from "../process/permissions.ts";

export interface NetworkDefaults {
  /** The certificates of the trusted authorities; null if Deno does not permit reading them. */
  readonly authorities: readonly string[] | null;
  readonly resultOrder: ReturnType<typeof dns.getDefaultResultOrder>;
  readonly autoSelectFamily: boolean;
  readonly attemptTimeoutMs: number;
}

export const getNetworkDefaults = (): NetworkDefaults => ({
  authorities: isPermitted({ name: "sys", kind: "ca" }) ? tls.getCACertificates("default") : null,
  resultOrder: dns.getDefaultResultOrder(),
  autoSelectFamily: net.getDefaultAutoSelectFamily(),
  attemptTimeoutMs: net.getDefaultAutoSelectFamilyAttemptTimeout(),
});

/** Gives this thread the defaults of the thread that has started it. */
export function setNetworkDefaults(defaults: NetworkDefaults): void {
  const { authorities } = defaults;
  // Sets only a list that differs, because the list lacks the authorities that `--use-openssl-ca` adds.
  if (authorities !== null && authorities.join() !== tls.getCACertificates("default").join())
    tls.setDefaultCACertificates(authorities);
  dns.setDefaultResultOrder(defaults.resultOrder);
  net.setDefaultAutoSelectFamily(defaults.autoSelectFamily);
  net.setDefaultAutoSelectFamilyAttemptTimeout(defaults.attemptTimeoutMs);
}
