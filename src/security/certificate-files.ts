/** Certificates in PEM files, which are read again when they change. */

import { createPrivateKey, X509Certificate } from "node:crypto";
import { createSecureContext } from "node:tls";
import { standardClock } from "../base/async/clock.ts";
import { ConclaveError, invalidArgument, messageOf } from "../base/errors.ts";
import { warn } from "../base/warning.ts";
import type { ServerCertificate, TlsFiles } from "./encryption.ts";
import { loadSecretFiles, readSecretFile, type SecretReader } from "./secret-files.ts";

/**
 * The shortest interval between two reads of the files. A new connection triggers a read in the background, so only
 * later connections use the new content.
 */
const CHECK_MS = 5_000;

export class CertificateFiles {
  readonly #files: TlsFiles;
  #certificate: ServerCertificate | null;
  #authorities: readonly string[];
  #checkedMs = standardClock.nowMs();
  /** The number of checks that have failed since the files were last read successfully. */
  #failures = 0;

  /** @throws ConclaveError `INVALID_ARGUMENT`, `SECRET_INVALID` */
  constructor(files: TlsFiles, read = readSecretFile) {
    const problem = findProblem(files);
    if (problem !== null) throw invalidArgument(problem);
    this.#files = files;
    this.#certificate = readCertificate(files, read);
    this.#authorities = readAuthorities(files, read);
  }

  /** The certificate of this process; null if no files are given. */
  get certificate(): ServerCertificate | null {
    void this.#readChanges();
    return this.#certificate;
  }

  /**
   * The current `ca`, and all earlier ones. Earlier authorities stay trusted, because hosts do not get new files at the
   * same moment.
   */
  get authorities(): readonly string[] {
    void this.#readChanges();
    return this.#authorities;
  }

  async #readChanges(): Promise<void> {
    if (standardClock.nowMs() - this.#checkedMs < CHECK_MS) return;
    this.#checkedMs = Number.POSITIVE_INFINITY; // One check at a time, even if the disk stalls.
    const { cert, key, ca } = this.#files;
    const read = await loadSecretFiles([cert, key, ca]);
    this.#checkedMs = standardClock.nowMs();
    try {
      this.#certificate = readCertificate(this.#files, read);
      this.#authorities = [...new Set([...readAuthorities(this.#files, read), ...this.#authorities])];
      this.#failures = 0;
    } catch (error) {
      // Warn only at the second failure in a row. One failure is expected, because the files are replaced one after the
      // other.
      if (++this.#failures !== 2) return;
      warn("certificate-invalid", `${messageOf(error)} The earlier certificates remain in use.`);
    }
  }
}

/**
 * Returns why the option `tls` can't take effect. The text never quotes a value, because a user might have passed the
 * private key instead of its path.
 */
function findProblem({ cert, key, ca, requestCertificates }: TlsFiles): string | null {
  if ((cert === undefined) !== (key === undefined)) return "`tls.cert` and `tls.key` need each other. Set both.";
  if (requestCertificates && (cert === undefined || ca === undefined)) {
    return "Mutual TLS needs a certificate, and an authority to verify peers. Set `tls.cert`, `tls.key` and `tls.ca`.";
  }
  if (cert !== undefined || ca !== undefined) return null;
  return "`tls` names no file. Set its `cert` and `key`, or its `ca`, to the paths of PEM files, or leave it out.";
}

function readCertificate({ cert, key }: TlsFiles, read: SecretReader): ServerCertificate | null {
  if (cert === undefined || key === undefined) return null;
  const certificate = { cert: read(cert, "`tls.cert`"), key: read(key, "`tls.key`") };
  try {
    // `createSecureContext` accepts empty files, and a key of another type than that of the certificate.
    if (!new X509Certificate(certificate.cert).checkPrivateKey(createPrivateKey(certificate.key))) {
      throw new Error("they do not belong together");
    }
    createSecureContext(certificate);
    return certificate;
  } catch (cause) {
    const remedy = "Name a certificate and its private key, in PEM format and without a password.";
    const message = `\`tls.cert\` and \`tls.key\` can't be used: ${messageOf(cause)}. ${remedy}`;
    throw new ConclaveError("SECRET_INVALID", message, { cause });
  }
}

function readAuthorities({ ca }: TlsFiles, read: SecretReader): readonly string[] {
  if (ca === undefined) return [];
  const authority = read(ca, "`tls.ca`");
  try {
    new X509Certificate(authority); // Throws if it is not a certificate.
    return [authority];
  } catch (cause) {
    const message = `\`tls.ca\` can't be used: ${messageOf(cause)}. Name the authority's certificate, in PEM format.`;
    throw new ConclaveError("SECRET_INVALID", message, { cause });
  }
}
