/** `conclave certificate`: prints the certificate with which other programs verify the nodes of a cluster. */

import type { Command } from "commander";
import { invalidArgument } from "../../base/errors.ts";
import { authorityCertificate } from "../../security/certificate.ts";
import { CERTIFICATE_NAME } from "../../security/encryption.ts";
import { parseSecret } from "../../security/secret.ts";
import { NO_SECRET, readSecrets } from "../../security/secret-variables.ts";

export const define = (command: Command) =>
  command.description(
    "Prints the certificate of the cluster's authority (PEM), with which programs such as Prometheus verify the " +
      `nodes. They have to expect the server name ${CERTIFICATE_NAME}. The certificate is not a secret, and ` +
      "does not expire.\n\n" +
      "CONCLAVE_SECRET is the secret of the cluster, or a derived one. If it has several secrets, each gets a certificate.",
  );

export async function run(): Promise<void> {
  const secrets = readSecrets().filter((secret) => secret !== NO_SECRET);
  if (secrets.length === 0)
    throw invalidArgument("Set CONCLAVE_SECRET to the secret of the cluster, or to a derived one.");
  const certificates = secrets.map((secret) => authorityCertificate(parseSecret(secret).authority));
  console.log(certificates.join("").trimEnd());
}
