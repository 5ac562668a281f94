/** The option `proxies`: which addresses it matches, and which address of a visitor it believes. */

import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import { findVisitor, parseProxies } from "../../src/security/proxies.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: proxies");

test("`proxies` matches addresses and ranges of IPv4 and IPv6, however they are spelled", () => {
  const isProxy = parseProxies(["10.0.0.5", "172.16.0.0/12", "192.168.1.77/24", "2001:DB8:0::5", "fd00::/8"]);
  const inside = ["10.0.0.5", "172.16.0.0", "172.31.255.255", "192.168.1.1", "2001:db8::5", "fdff::1"];
  const outside = ["10.0.0.6", "172.15.255.255", "172.32.0.0", "192.168.2.77", "2001:db8::6", "fe80::1%eth0"];
  assert.equal([...inside, ...outside].filter(isProxy), inside);
  assert.ok(parseProxies(["::ffff:10.0.0.5"])("10.0.0.5"));
});

test("a range of all IPv6 addresses matches no IPv4 address, and the reverse", () => {
  const addresses = ["192.0.2.1", "2001:db8::1"];
  assert.equal(addresses.filter(parseProxies(["::/0"])), ["2001:db8::1"]);
  assert.equal(addresses.filter(parseProxies(["0.0.0.0/0"])), ["192.0.2.1"]);
});

test("`proxies` rejects names, ports, and ranges that are incomplete or too long", () => {
  const invalid = ["", "nginx", "10.0.0.5:80", "10.0.0.0/", "10.0.0.0/33", "10.0.0.0/-1", "10.0/8", "::/129", "/8"];
  for (const range of invalid) {
    const isInvalid = (error: unknown): boolean => hasCode(error, "INVALID_ARGUMENT");
    assert.throws(() => parseProxies([range]), isInvalid, range);
  }
});

test("the visitor is the last entry of X-Forwarded-For that is not a trusted proxy", () => {
  const isProxy = parseProxies(["10.0.0.0/8"]);
  const visitors = {
    "192.0.2.1": "192.0.2.1",
    "198.51.100.1, 192.0.2.1": "192.0.2.1",
    "198.51.100.1,192.0.2.1, 10.0.0.7": "192.0.2.1",
    "10.0.0.8, 192.0.2.1": "192.0.2.1",
    "10.0.0.8, 10.0.0.7": "10.0.0.8",
    "192.0.2.1:5000": "192.0.2.1",
    "[2001:DB8:0::1]:5000": "2001:db8::1",
    "::ffff:192.0.2.1": "192.0.2.1",
    "": "10.0.0.9",
    "192.0.2.1, unknown": "10.0.0.9",
    "fe80::1%forged-text": "10.0.0.9",
  };
  for (const [header, visitor] of Object.entries(visitors)) {
    assert.is(findVisitor("10.0.0.9", header, isProxy), visitor, header);
  }
});

test.run();
