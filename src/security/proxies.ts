/** The option `proxies`: the trusted proxies in front of a program's server, and the visitors behind them. */

import { BlockList, isIP } from "node:net";
import { invalidArgument } from "../base/errors.ts";
import { normalAddress } from "./admission.ts";

export type IsProxy = (address: string) => boolean;

/** The characters of an IP address, without the zone that `isIP` also accepts. */
const ADDRESS = String.raw`[\da-f:.]{2,45}`;
const RANGE = new RegExp(String.raw`^(${ADDRESS})(?:/(\d{1,3}))?$`, "i");
/** An entry of `X-Forwarded-For`. Some load balancers add the port, as in 192.0.2.1:5000 or [2001:db8::1]:5000. */
const HOP = new RegExp(String.raw`^(?:\[(${ADDRESS})\](?::\d+)?|([\d.]{7,15}):\d+|(${ADDRESS}))$`, "i");
/** Only the end of `X-Forwarded-For` is read, because a visitor can fill the rest. */
const MAX_HOPS = 8;

const familyOf = (address: string): "ipv4" | "ipv6" => (address.includes(":") ? "ipv6" : "ipv4");

/**
 * @param ranges IP addresses, or ranges in CIDR notation (RFC 4632, section 3.1)
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function parseProxies(ranges: readonly string[]): IsProxy {
  // One list for each family, because the runtimes differ in whether a range of IPv6 matches IPv4 addresses.
  const lists = { ipv4: new BlockList(), ipv6: new BlockList() };
  for (const range of ranges) {
    const [, given = "", prefix] = RANGE.exec(range) ?? [];
    const address = normalAddress(given);
    const family = familyOf(address);
    const maxBits = family === "ipv4" ? 32 : 128;
    const bits = Number(prefix ?? maxBits);
    if (isIP(address) === 0 || bits > maxBits) throw invalidArgument(INVALID_PROXIES);
    lists[family].addSubnet(address, bits, family);
  }
  return (address) => lists[familyOf(address)].check(address, familyOf(address));
}

const INVALID_PROXIES =
  '`proxies` must be a list of IP addresses or ranges, such as ["10.0.0.5", "10.1.0.0/16"], without host names or ports.';

/**
 * Returns the address of the visitor behind a trusted proxy. Each proxy appends the address of its own client to the
 * header, so the last entry that is not a trusted proxy is the first one that a visitor can't forge.
 *
 * @param forwardedFor the header `X-Forwarded-For`
 * @returns the address of the last proxy that was reached, if the header names no visitor
 */
export function findVisitor(proxy: string, forwardedFor: string, isProxy: IsProxy): string {
  let address = proxy;
  for (const hop of forwardedFor.split(",").slice(-MAX_HOPS).reverse()) {
    const next = HOP.exec(hop.trim())?.slice(1).join("") ?? "";
    if (!isProxy(address) || isIP(next) === 0) break;
    address = normalAddress(next);
  }
  return address;
}
