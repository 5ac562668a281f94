/** The keys of simulated clusters. There is no TLS: the network is simulated, too. */

import { deriveKey, parseKey } from "../../security/key.ts";
import { KeyAuthenticator } from "../../security/key-authenticator.ts";
import type { Security } from "../../security/security.ts";

/** Every run has the same key, because a run must be repeatable. */
const KEY = parseKey("conclave-key-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA");

const nodeAuthenticator = new KeyAuthenticator({ keys: [KEY] });
const clientKey = parseKey(deriveKey(KEY, { right: "admin", id: "clients" }));

export const NODE_SECURITY: Security = { authenticator: nodeAuthenticator, verifier: nodeAuthenticator };
export const CLIENT_SECURITY: Security = { authenticator: new KeyAuthenticator({ keys: [clientKey] }) };
