/** TLS between the processes of a cluster. */

import type { OptionTypes } from "../base/api/options.ts";

/**
 * The host name in the certificate of every node. It need not match the node's address, because the secret identifies a
 * node.
 */
export const CERTIFICATE_NAME = "node.conclave.internal";

/** A certificate and its private key, as PEM strings. */
export interface ServerCertificate {
  readonly key: string;
  /** The certificate of the process, followed by its intermediate certificates. */
  readonly cert: string;
}

export interface Encryption {
  /** The current certificate of this process. Null if it has none, in which case it can't listen. */
  readonly certificate: ServerCertificate | null;
  /**
   * The certificate that this process presents when it connects. Only a certificate from the option `tls` is used for
   * that.
   */
  readonly clientCertificate: ServerCertificate | null;
  /** Connections need a certificate on both sides (mutual TLS). */
  readonly requestsCertificates: boolean;
  /** The current certificates of the trusted certificate authorities. */
  readonly authorities: readonly string[];
  /** Also accepts connections in plain text, and opens them if the other side does not use TLS. */
  readonly allowsPlainText: boolean;
}

/** The option `tls`: the paths of PEM files with your own certificates. */
export interface TlsFiles {
  /**
   * The certificate of this process, followed by its intermediate certificates. Clients need a certificate only for
   * mutual TLS.
   */
  readonly cert?: string;
  /** The private key of `cert`. */
  readonly key?: string;
  /** The certificate of the certificate authority. Not needed if the runtime already trusts that authority. */
  readonly ca?: string;
  /**
   * Only accepts connections from processes that have a certificate of the authority, too (mutual TLS). Default: false.
   */
  readonly requestCertificates?: boolean;
}

export const TLS_OPTIONS: OptionTypes<TlsFiles> = {
  cert: "string?",
  key: "string?",
  ca: "string?",
  requestCertificates: "boolean?",
};
