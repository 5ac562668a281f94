/** The message in which a relay tells a node for which client it has opened a link. See `relay.ts`. */

import * as v from "valibot";
import { decodeText, encodeText } from "../../base/codec/bytes.ts";
import { type Identity, RIGHTS } from "../../security/rights.ts";
import { REVOKED } from "../../security/security.ts";
import { MalformedFrame } from "./frame.ts";

export interface Delegation {
  /** The rights of the client, as the relay has verified them. */
  readonly identity: Identity;
  /** The IP address from which the client has reached the relay. */
  readonly address: string | null;
}

const schema = v.object({
  address: v.nullable(v.string()),
  identity: v.object({
    right: v.picklist(RIGHTS),
    caller: v.nullable(v.string()),
    secretIds: v.array(v.string()),
    // JSON writes Infinity as null.
    expiresAt: v.nullable(v.number(), Number.POSITIVE_INFINITY),
  }),
});

/**
 * Returns the reason with which a node closes a delegated link because the id at this index of `secretIds` is revoked.
 * The id itself might be too long for a close frame.
 */
export const describeRevocation = (index: number): string => `${REVOKED}: id ${index}`;

export const encodeDelegation = (delegation: Delegation): Uint8Array => encodeText(JSON.stringify(delegation));

/** @throws MalformedFrame */
export function decodeDelegation(bytes: Uint8Array): Delegation {
  try {
    return v.parse(schema, JSON.parse(decodeText(bytes)));
  } catch {
    throw new MalformedFrame("the delegation is not valid");
  }
}
