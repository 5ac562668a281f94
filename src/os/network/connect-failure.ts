/** Explains why a connection did not open, and what to do about it. */

import { NOTHING_LISTENS } from "../../base/environment.ts";
import { REJECTION_CODES } from "../../security/security.ts";
import { NO_CERTIFICATE } from "./tls-upgrade.ts";

/** The HTTP status with which a gateway that serves only browsers rejects a link. */
export const ONLY_BROWSERS = 421;

/** Matches errors of a TLS client whose server has responded in plain text. */
const IS_PLAIN_TEXT = /wrong.version.number|HPE_/i;
/** Matches errors of a client whose connection was closed: by a proxy without a server, or by a server without TLS. */
const IS_RESET = /ECONNRESET|socket hang up/i;
/** Matches errors of a TLS client that does not trust the certificate. */
const IS_UNTRUSTED = /SELF_SIGNED|UNABLE_TO|ALTNAME/;
/**
 * Matches the error for a certificate that comes without its chain, as from a node of another cluster. The certificate
 * of a proxy is usually self-signed, or has a chain.
 */
const IS_OF_OTHER_CLUSTER = /UNABLE_TO_VERIFY_LEAF_SIGNATURE/;

export const mayBePlainText = (error: Error): boolean => [IS_PLAIN_TEXT, IS_RESET].some((is) => is.test(textOf(error)));
export const isUntrusted = (error: Error): boolean => IS_UNTRUSTED.test(textOf(error));

interface ConnectFailure {
  /** One of `REJECTION_CODES`. Set only if the server's response shows that the secrets of the two sides differ. */
  readonly closeCode?: number;
  readonly reason: string;
}

export interface FailedAttempt {
  readonly url: string;
  /** The client has a secret, so it expects the TLS of a node. */
  readonly expectsNode: boolean;
  /** The client has tried another kind of encryption first. */
  readonly isFallback: boolean;
}

/** @param error the event of `ws` that failed a connection */
export function connectFailure(error: Error, { url, expectsNode, isFallback }: FailedAttempt): ConnectFailure {
  const text = textOf(error);
  if (/Unexpected server response: 426/.test(text)) {
    if (isFallback) return { reason: "it requires TLS, and the connection with TLS was closed" };
    const reason = "it requires TLS and a secret. Set CONCLAVE_SECRET, CONCLAVE_SECRET_FILE or the option `secret`";
    return { closeCode: REJECTION_CODES.SECRET_REQUIRED, reason };
  }
  if (expectsNode && text.includes(`Unexpected server response: ${NO_CERTIFICATE}`)) {
    return {
      closeCode: REJECTION_CODES.WRONG_SECRET,
      reason: "it has no secret. Start it with the secret of the cluster",
    };
  }
  if (expectsNode && IS_OF_OTHER_CLUSTER.test(text)) {
    return { closeCode: REJECTION_CODES.WRONG_SECRET, reason: "it has the secret of another cluster" };
  }
  if (expectsNode && isUntrusted(error)) return { reason: UNKNOWN_CERTIFICATE };
  // Not reported as a wrong secret, because a proxy also responds in plain text while its server is down.
  if (expectsNode && IS_PLAIN_TEXT.test(text)) return { reason: NO_TLS };
  return { reason: reasonOf(error, url) };
}

const UNKNOWN_CERTIFICATE =
  "its certificate is not one of this cluster: it is a proxy whose server is down, or a node with other secrets. If it has " +
  "a certificate of your own, write wss://, or name its authority in `tls.ca`";

const NO_TLS =
  "it does not use TLS. Start it with the secret of the cluster. If it is a gateway, use HTTPS, or `insecure` on " +
  "both sides";

const REJECTED_HOST =
  "the server rejects this host (HTTP status 403). A node without a secret only accepts its own host, and only by an IP " +
  "address, localhost, or the name in its URL";

const SERVES_ONLY_BROWSERS =
  `the server serves only pages (HTTP status ${ONLY_BROWSERS}), as \`createGateway\` does. Connect to a node, or to a server ` +
  "that was passed to `join`";

const textOf = (error: Error): string => `${"code" in error ? error.code : ""} ${error.message}`;

function reasonOf(error: Error, url: string): string {
  const isSecure = url.startsWith("wss:");
  // If several addresses have failed, the error is an `AggregateError`, which has a code but no message.
  const code = "code" in error ? String(error.code) : error.name;
  const message = error.message.trim() || code;
  const status = /^Unexpected server response: (\d+)/.exec(message)?.[1];
  if (status === "503") return "the server is stopping or has too many connections (HTTP status 503)";
  if (status === "502" || status === "504") return `a proxy can't reach the server (HTTP status ${status})`;
  if (status === "403") return REJECTED_HOST;
  if (status === `${ONLY_BROWSERS}`) return SERVES_ONLY_BROWSERS;
  if (status !== undefined) return `no WebSocket is served there (HTTP status ${status}). Check the port and the path`;
  if (isSecure && /wrong.version.number/i.test(message)) return "the server does not use TLS. Write ws:// for wss://";
  if (!isSecure && /^(ECONNRESET|HPE_)/.test(code)) {
    return `the server closed the connection (${code}). If it uses TLS, write wss:// for ws://`;
  }
  if (/SELF_SIGNED|UNABLE_TO/.test(code)) {
    return `the certificate is not trusted (${code}). Set NODE_EXTRA_CA_CERTS (Deno: DENO_CERT) to the file of its authority`;
  }
  switch (code) {
    case "ECONNREFUSED":
      return `${NOTHING_LISTENS} (ECONNREFUSED)`;
    case "ECONNRESET":
      return "the server, or a proxy before it, closed the connection (ECONNRESET)";
    case "ENOTFOUND":
    case "EAI_AGAIN":
      return `the host name has no address (${code})`;
    default:
      return message;
  }
}
