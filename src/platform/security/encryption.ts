/** TLS between the processes of a cluster. */

import type { OptionTypes } from "../options.ts";

/** The host name in the certificates of nodes: the secret proves that a process is a node, whatever its address is. */
export const CERTIFICATE_NAME = "node.conclave.internal";

/** A certificate and its private key, as texts in PEM format. */
export interface ServerCertificate {
  readonly key: string;
  /** The certificate of the process, and those that connect it to the authorities. */
  readonly cert: string;
}

export interface Encryption {
  /** The present certificate of this process; null if it has none, and can't listen. */
  readonly certificate: ServerCertificate | null;
  /** The certificate that this process shows when it connects: only one from its own files. */
  readonly clientCertificate?: ServerCertificate | null;
  /** Connections need a certificate on both sides (mutual TLS). */
  readonly requestsCertificates?: boolean;
  /** The present certificates of the authorities of the cluster. */
  readonly authorities: readonly string[];
  /** Also accepts connections in plain text, and opens them if the other side does not use TLS. */
  readonly allowsPlainText: boolean;
}

/** The paths of PEM files. */
export interface TlsFiles {
  /** The certificate of this process, followed by those that connect it to its authority. Clients need none. */
  readonly cert?: string;
  /** The private key of `cert`. */
  readonly key?: string;
  /** The certificate of the authority, if the runtime does not trust it anyway. */
  readonly ca?: string;
  /** Only accepts connections from processes that have a certificate of the authority, too (mutual TLS). Default: false. */
  readonly requestCertificates?: boolean;
}

export const TLS_OPTIONS: OptionTypes<TlsFiles> = {
  cert: "string?",
  key: "string?",
  ca: "string?",
  requestCertificates: "boolean?",
};
