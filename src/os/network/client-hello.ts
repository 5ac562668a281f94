/**
 * Checks the first message of TLS, the ClientHello (RFC 8446, section 4.1.2), before the runtime parses it. OpenSSL
 * accepts one of 128 KiB, and keeps 50 times its size in memory if it lists thousands of certificate authorities.
 *
 * No later bytes can be checked, because Node reads them from the socket by itself. So a client must not get to send a
 * second ClientHello, as it would after a HelloRetryRequest: its first one needs a key share that this side accepts.
 * Deno and Bun can still ask for a second one, but their TLS libraries do not have that cost.
 */

import { createSecureContext } from "node:tls";

/** The first byte of a TLS connection (section 5.1). */
export const TLS_HANDSHAKE = 0x16;
/** The fatal alert `handshake_failure` (section 6). */
export const HANDSHAKE_FAILURE = Uint8Array.of(0x15, 3, 3, 0, 2, 2, 40);

/** Clients send about 2 KiB, or 4 KiB if they resume a session that has their certificate. */
const MAX_HELLO_BYTES = 6 * 1024;
const RECORD_HEADER_BYTES = 5;
const KEY_SHARE = 51;
/** The groups for the key exchange, with their codes (section 4.2.7). P-521 is left out, because it is slow. */
const GROUPS = { X25519MLKEM768: 4588, X25519: 29, "P-256": 23, "P-384": 24 };
/** Each runtime supports one of these lists. OpenSSL sends a key share for each group with a star. */
const GROUP_LISTS = ["*X25519MLKEM768:*X25519:P-256:P-384", "X25519MLKEM768:X25519:P-256:P-384", "X25519:P-256:P-384"];

let groups: string | undefined;

/**
 * Returns the option `ecdhCurve` for both sides. With it, a server accepts each key share that `checkClientHello` does,
 * and a client offers such a key share, whatever the defaults of its runtime are.
 */
export const getTlsGroups = (): string | undefined => (groups ??= GROUP_LISTS.find(isSupported));

function isSupported(ecdhCurve: string): boolean {
  try {
    return Boolean(createSecureContext({ ecdhCurve }));
  } catch {
    return false;
  }
}

/** @param input all bytes that the client has sent */
export function checkClientHello(input: Buffer): "incomplete" | "accepted" | "rejected" {
  if (input.length < RECORD_HEADER_BYTES) return "incomplete";
  const end = RECORD_HEADER_BYTES + input.readUInt16BE(3);
  if (input[0] !== TLS_HANDSHAKE || Math.max(end, input.length) > MAX_HELLO_BYTES) return "rejected";
  if (input.length < end) return "incomplete";
  try {
    return hasKeyShare(input.subarray(RECORD_HEADER_BYTES, end)) ? "accepted" : "rejected";
  } catch {
    return "rejected";
  }
}

/** @throws RangeError if a length points beyond the record */
function hasKeyShare(record: Buffer): boolean {
  // A longer message would continue in further records.
  if (4 + record.readUIntBE(1, 3) !== record.length) return false;
  let at = 4 + 2 + 32; // The header, the version and the random bytes.
  at += 1 + record.readUInt8(at); // The id of the session.
  at += 2 + record.readUInt16BE(at); // The cipher suites.
  at += 1 + record.readUInt8(at); // The compression methods.
  const shares = findEntry(record.subarray(at), [KEY_SHARE]);
  const accepted = Object.entries(GROUPS).flatMap(([name, code]) => (getTlsGroups()?.includes(name) ? code : []));
  return shares !== null && findEntry(shares, accepted) !== null;
}

/** Searches a list of extensions or of key shares. The list starts with its length, and each entry with type and length. */
function findEntry(list: Buffer, types: readonly number[]): Buffer | null {
  for (let at = 2; at < 2 + list.readUInt16BE(0);) {
    const end = at + 4 + list.readUInt16BE(at + 2);
    if (types.includes(list.readUInt16BE(at))) return list.subarray(at + 4, end);
    at = end;
  }
  return null;
}
