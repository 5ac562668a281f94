/** The secrets and certificates of a process. */

import { invalidArgument } from "../base/errors.ts";
import { ownFields } from "../base/own-fields.ts";
import type { Authenticator, Verifier } from "./authenticator.ts";
import type { Encryption } from "./encryption.ts";
import type { RevokedIds } from "./revoked-ids.ts";
import type { Grant } from "./rights.ts";

/** The WebSocket close codes with which a process rejects another one, by error code. */
export const REJECTION_CODES = { SECRET_REQUIRED: 4008, WRONG_SECRET: 4009, SECRET_EXPIRED: 4010 } as const;
export type RejectionCode = keyof typeof REJECTION_CODES;

/** The reason with which a node closes a connection whose secret was revoked. */
export const REVOKED = "the secret was revoked";

export const isRejectionCode = (code: string): code is RejectionCode => Object.hasOwn(REJECTION_CODES, code);

/** The secrets and certificates of a process, as part of its environment. No field is optional or inherited. */
export interface Security {
  /** Proves to other processes which secret this one has. */
  readonly authenticator: Authenticator;
  /** Checks the secrets of processes that connect. Undefined unless this process has the cluster's own secret. */
  readonly verifier: Verifier | undefined;
  /**
   * Accepts peers that have no secret, if they are on this host, have a trusted certificate, or `isInsecure` is set.
   */
  readonly allowsNoSecret: boolean;
  /** The option `insecure` is set. */
  readonly isInsecure: boolean;
  /** The TLS settings. If they are undefined, only connections to wss:// URLs are encrypted. */
  readonly encryption: Encryption | undefined;
  /** Whether an IP address is in the option `proxies`. Undefined without that option. */
  readonly isProxy: ((address: string) => boolean) | undefined;
  /** The ids of derived secrets that are no longer accepted. */
  readonly revokedSecrets: RevokedIds | undefined;
  /** The `Principal.caller` of this process. */
  readonly caller: string | null;
  /** Derives a secret with fewer rights from this process's secret. Undefined if the process has no secret. */
  readonly deriveSecret: ((grant: Grant) => string) | undefined;
  /**
   * Returns the grants of a token that was derived from a secret of this process, and otherwise null. Undefined
   * if the process has no secret.
   */
  readonly verifyToken: ((token: string) => readonly string[] | null) | undefined;
}

/** The fields of a process that admits no connection, and has no certificates. */
export const SECURITY_DEFAULTS: Omit<Security, "authenticator"> = {
  verifier: undefined,
  allowsNoSecret: false,
  isInsecure: false,
  encryption: undefined,
  isProxy: undefined,
  revokedSecrets: undefined,
  caller: null,
  deriveSecret: undefined,
  verifyToken: undefined,
};

const OPTION_NAMES = ["secret", "tls", "proxies", "insecure"] as const;

/**
 * Whether the options of `join` or `connect` include a security option, so that a new `Security` has to be created.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if they do, but their `environment` already has a `Security`
 */
export function hasSecurityOptions(
  options: { readonly [_ in (typeof OPTION_NAMES)[number]]?: unknown },
  existing: Security | undefined,
): boolean {
  const name = OPTION_NAMES.find((one) => ownFields(options)[one] !== undefined);
  if (name === undefined || existing === undefined) return name !== undefined;
  const problem = `\`${name}\` has no effect, because \`environment\` has its own \`security\``;
  const remedy = "Leave it out, or pass `{ ...environment, security: undefined }`.";
  throw invalidArgument(`${problem}, for example from CONCLAVE_SECRET. ${remedy}`);
}
