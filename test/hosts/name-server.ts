/** A DNS server for the hosts of a test, and for the test itself. */

import { execFileSync } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { afterTest } from "../support/suite.ts";
import { TEST_HOST } from "./hosts.ts";

const HEADER_BYTES = 12;
const TYPE_A = 1;
const NO_SUCH_NAME = 3;
/** The name of the question, type A, class IN, no caching, and the length of an address (RFC 1035, section 4.1.3). */
const RECORD = [0xc0, HEADER_BYTES, 0, TYPE_A, 0, 1, 0, 0, 0, 0, 0, 4];

/** Responds for one name until the end of the test. Like a headless Service, the name exists only with an address. */
export async function serveName(name: string, getAddresses: () => readonly string[]): Promise<void> {
  const labels = Buffer.from([...name.split("."), ""].flatMap((label) => [label.length, ...Buffer.from(label)]));
  const socket = createSocket("udp4", (query, sender) => {
    const end = query.indexOf(0, HEADER_BYTES) + 1;
    const addresses = labels.equals(query.subarray(HEADER_BYTES, end)) ? getAddresses() : [];
    const responses = query.readUInt16BE(end) === TYPE_A ? addresses : [];
    const header = [0x85, 0x80 | (addresses.length === 0 ? NO_SUCH_NAME : 0), 0, 1, 0, responses.length, 0, 0, 0, 0];
    const records = responses.flatMap((address) => [...RECORD, ...address.split(".").map(Number)]);
    const response = [...query.subarray(0, 2), ...header, ...query.subarray(HEADER_BYTES, end + 4), ...records];
    socket.send(Buffer.from(response), sender.port, sender.address, () => {});
  });
  await once(socket.bind(53, TEST_HOST.address), "listening");
  afterTest(() => void socket.close());
  writeFileSync("/run/resolv.conf", `nameserver ${TEST_HOST.address}\n`);
  execFileSync("mount", ["--bind", "/run/resolv.conf", "/etc/resolv.conf"]);
}
