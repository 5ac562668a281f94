/** The options of `connect`, and of the tokens that a client creates. */

import type { OptionTypes } from "../base/api/options.ts";
import { invalidArgument } from "../base/errors.ts";
import type { ClientOptions } from "../client/options.ts";
import { TLS_OPTIONS } from "../security/encryption.ts";
import type { Grant } from "../security/rights.ts";
import { ACTOR_OPTIONS, type AnyActor } from "./actors/definition.ts";

/** Options of `connect`. */
export interface ConnectOptions extends ClientOptions {
  /** The types of actors that this process runs, see `defineActor`. Default: none. */
  readonly actors?: readonly AnyActor[] | undefined;
  /** The zone in which this process runs. Actors whose type names this zone in `prefer` run in such processes. */
  readonly zone?: string | undefined;
}

export const CONNECT_OPTIONS: OptionTypes<ConnectOptions> = {
  nodes: "string[]?",
  directories: "string[]?",
  ownNode: "internal string?",
  maxRedialMs: "internal number?",
  offeredQuotaBytes: "internal number?",
  defaultTimeoutMs: "internal number?",
  explainTimeout: "internal function?",
  explainBusy: "internal function?",
  secret: "string?",
  tls: TLS_OPTIONS,
  insecure: "boolean?",
  cluster: "string?",
  timeoutMs: "number?",
  ttlMs: "number?",
  maxCloseMs: "number?",
  maxKeyBytes: "number?",
  maxValueBytes: "number?",
  maxMessageBytes: "number?",
  maxCalls: "number?",
  environment: "internal object?",
  actors: { "[]": ACTOR_OPTIONS },
  zone: "string?",
};

/** @throws ConclaveError `INVALID_ARGUMENT` if these are the options of a browser's `connect` */
export function rejectAccessToken(options: object): void {
  if (!Object.hasOwn(Object(options), "accessToken")) return;
  throw invalidArgument('For `accessToken`, use `connect` of "conclave/browser". Programs connect with a `secret`.');
}

/** The options of `client.accessToken`. */
export interface AccessTokenOptions extends Omit<Grant, "expiresAt"> {
  /** The token expires this many milliseconds after its creation. Its user then needs a new token. */
  readonly expiresInMs: number;
}

export const ACCESS_TOKEN_OPTIONS: OptionTypes<AccessTokenOptions> = {
  expiresInMs: "number",
  right: ["read", "write"],
  id: "string?",
  subject: "string?",
  allow: "object?",
};
