/** Finds replicas: resolves the names in `discover`, and asks the process at each address who it is. */

import { type Clock, NOTHING_LISTENS, type Resolver } from "../../base/environment.ts";
import { invalidArgument, messageOf } from "../../base/errors.ts";
import { redact } from "../../base/redact.ts";
import { isUrl, normalizeUrl } from "../../transport/actor-system/index.ts";
import type { ReplicaDescription } from "../../transport/protocol/discovery.ts";
import type { SingleRequests } from "../membership/single-requests.ts";

const MAX_ADDRESSES = 256;
/** The longest wait for a DNS lookup. The resolver of the system waits 5 s for each name server that is down. */
const MAX_LOOKUP_MS = 12_000;

/** The response at an address, or why there was none. */
export type ProbeResult = { readonly address: string } & (
  | { readonly replica: ReplicaDescription }
  | { readonly replica: null; readonly failure: string }
);

/**
 * Returns the option `discover` as URLs.
 *
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function parseDiscover(discover: string | readonly string[]): [string, ...string[]] {
  const [first, ...others] = [discover].flat().map((text) => {
    const url = text.includes("://") ? text : `ws://${text}`;
    if (/:[1-9]\d*(\/|$)/.test(url) && isUrl(url)) return normalizeUrl(url);
    throw invalidArgument(`"${redact(text)}" in "discover" is not a host name with a port, such as app.internal:7101.`);
  });
  if (first === undefined) throw invalidArgument('"discover" is empty. Pass a name such as app.internal:7101.');
  return [first, ...others];
}

/** Returns the host of a URL, an IPv6 address without its brackets. */
export const hostIn = (url: string): string => new URL(url).hostname.replace(/^\[|\]$/g, "");

/** Returns the IP version of an address, or 0 for a host name. */
export function ipVersionOf(host: string): 0 | 4 | 6 {
  if (host.includes(":")) return 6;
  return /^\d+(\.\d+){3}$/.test(host) ? 4 : 0;
}

/** Whether a host to listen on stands for all addresses. */
export const isWildcard = (host: string): boolean => ["0.0.0.0", "::", "[::]"].includes(host);

/** Whether an address is a loopback or link-local address, which other hosts can't use. */
export const isLocalAddress = (address: string): boolean => /^(127\.|169\.254\.|::1$|fe80:)/.test(address);

export function withHost(url: string, host: string): string {
  const changed = new URL(url);
  changed.hostname = ipVersionOf(host) === 6 ? `[${host}]` : host;
  return normalizeUrl(changed.href);
}

/** Returns a URL for each address of each name. If the name service fails for a name, `failure` says why. */
export async function resolveAll(
  resolver: Pick<Resolver, "lookup">,
  clock: Clock,
  urls: readonly string[],
): Promise<{ readonly resolved: string[]; readonly failure: string | null }> {
  const resolved: string[] = [];
  let failure: string | null = null;
  // Resolves one name at a time, because each lookup takes a thread from Node's thread pool, which the program also
  // uses.
  for (const url of urls) {
    const host = hostIn(url);
    try {
      const addresses = ipVersionOf(host) === 0 ? await lookUp(resolver, clock, host) : [host];
      resolved.push(...addresses.map((address) => withHost(url, address)));
    } catch (error) {
      failure = messageOf(error);
    }
  }
  return { resolved: [...new Set(resolved)].sort().slice(0, MAX_ADDRESSES), failure };
}

function lookUp(resolver: Pick<Resolver, "lookup">, clock: Clock, name: string): Promise<string[]> {
  return new Promise((resolve, reject) => {
    const lookup = resolver.lookup(name);
    const timer = clock.setTimer(MAX_LOOKUP_MS, () => reject(new Error("the name service does not respond")));
    void lookup.then(resolve, reject).finally(() => timer.cancel());
  });
}

/**
 * Asks the process at an address to describe itself. Returns a failure instead of throwing.
 * @param member the URL of the sender, if the sender is a replica that belongs to a cluster
 */
export async function describeReplicaAt(
  requests: Pick<SingleRequests, "ask">,
  address: string,
  member: string | null = null,
): Promise<ProbeResult> {
  try {
    const response = await requests.ask(address, { type: "describe", member });
    if (response.type === "description") return { address, replica: response };
    return { address, replica: null, failure: "it is not a replica" };
  } catch (error) {
    return { address, replica: null, failure: messageOf(error).replace(/^No link to \S+ /, "") };
  }
}

/** Whether the host of the address has refused the connection, because no process listens there. */
export const isVacant = (finding: ProbeResult): boolean =>
  finding.replica === null && finding.failure.includes(NOTHING_LISTENS);

/** The maximum number of addresses that an error message lists. */
const MAX_LISTED = 5;

/** Lists the addresses that have not responded, with the reasons. */
export function describeFailures(findings: readonly ProbeResult[]): string {
  const failures = findings.flatMap((one) => (one.replica === null ? [`${one.address} (${one.failure})`] : []));
  const rest = failures.length > MAX_LISTED ? ` and ${failures.length - MAX_LISTED} more` : "";
  return failures.slice(0, MAX_LISTED).join(", ") + rest;
}

/** Returns the replica with the most up-to-date log (paper, section 5.4.1); undefined if none has a log. */
export const findNewest = (replicas: readonly ReplicaDescription[]): ReplicaDescription | undefined =>
  replicas
    .filter(({ lastIndex }) => lastIndex > 0)
    .sort((a, b) => b.lastTerm - a.lastTerm || b.lastIndex - a.lastIndex || (a.id < b.id ? -1 : 1))[0];
