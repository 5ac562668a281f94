/** `conclave certificate`: prints the certificate with which other programs verify the nodes of a cluster. */

import type { Command } from "commander";
import { invalidArgument } from "../../platform/errors.ts";
import { authorityCertificate } from "../../platform/security/certificate.ts";
import { CERTIFICATE_NAME } from "../../platform/security/encryption.ts";
import { parseKey } from "../../platform/security/key.ts";
import { NO_KEY, readKeys } from "../../platform/security/key-variables.ts";

export const define = (command: Command) =>
  command.description(
    "Prints the certificate of the cluster's authority (PEM), with which programs such as Prometheus verify the " +
      `nodes. They have to expect the server name ${CERTIFICATE_NAME}. The certificate is not a secret, and ` +
      "does not expire.\n\n" +
      "CONCLAVE_KEY is the key of the cluster, or a derived one. If it has several keys, each gets a certificate.",
  );

export async function run(): Promise<void> {
  const keys = readKeys().filter((key) => key !== NO_KEY);
  if (keys.length === 0) throw invalidArgument("Set CONCLAVE_KEY to the key of the cluster, or to a derived one.");
  const certificates = keys.map((key) => authorityCertificate(parseKey(key).authority));
  console.log(certificates.join("").trimEnd());
}
