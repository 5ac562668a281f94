/**
 * Authentication with a token, for browsers and for tokens of other issuers. The token itself is sent, so it needs TLS.
 */

import { ConclaveError, messageOf } from "../errors.ts";
import { type Authenticator, WITHOUT_SECRETS } from "./authenticator.ts";

export class TokenAuthenticator implements Authenticator {
  readonly offer = WITHOUT_SECRETS.offer;
  readonly canChange: boolean;
  readonly #getToken: () => Promise<string>;

  /**
   * @param token a function is called for each connection, so that it can replace a token that has expired
   * @throws ConclaveError `SECRET_INVALID`
   */
  constructor(token: string | (() => Promise<string>)) {
    this.canChange = typeof token === "function";
    if (typeof token !== "function") checkToken(token);
    this.#getToken = async () => checkToken(typeof token === "function" ? await token() : token);
  }

  async prove(): Promise<Uint8Array> {
    try {
      return proofOfToken(await this.#getToken());
    } catch (cause) {
      if (cause instanceof ConclaveError) throw cause;
      throw new Error(`the function \`accessToken\` has failed: ${messageOf(cause)}`, { cause });
    }
  }

  /**
   * Fetches a new token after a failed connection, because the new token might name a certificate authority that this
   * process does not trust yet.
   */
  refresh(): void {
    this.#getToken().catch(() => {}); // The next attempt to connect fetches it again.
  }
}

/** The options of `connect` with which a client proves who it is. */
export interface Credentials {
  readonly secret?: string | undefined;
  readonly accessToken?: string | (() => Promise<string>) | undefined;
}

export const proofOfToken = (token: string): Uint8Array => new TextEncoder().encode(JSON.stringify({ token }));

/** Returns the token without white space around it. @throws ConclaveError `SECRET_INVALID`, without the token */
export function checkToken(token: unknown): string {
  const remedy = 'Use one from `client.accessToken` or "npx --no-install conclave secret --client".';
  if (typeof token !== "string" || token.trim() === "") {
    throw new ConclaveError("SECRET_INVALID", `\`accessToken\` is empty, or not a text. ${remedy}`);
  }
  if (!/conclave-(secret|invitation)-/.test(token)) return token.trim();
  throw new ConclaveError(
    "SECRET_INVALID",
    `A token is sent as it is, so it must not be a cluster's secret. ${remedy}`,
  );
}
