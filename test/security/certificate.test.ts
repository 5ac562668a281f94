/** The certificates of nodes. OpenSSL checks them, because the code that creates them is our own. */

// @heavy

import { spawnSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { mkdtemp, rm, writeFile } from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { authorityCertificate, createServerCertificate } from "../../src/security/certificate.ts";
import { CERTIFICATE_NAME } from "../../src/security/encryption.ts";
import { createSecret, parseSecret } from "../../src/security/secret.ts";
import { suite } from "../support/suite.ts";

const test = suite("security: certificates");

const newAuthority = () => parseSecret(createSecret()).authority;

/** Returns whether `openssl verify` accepts the first certificate in `chain`, and what it prints. */
async function verify(trusted: string, chain: string): Promise<{ isValid: boolean; output: string }> {
  const folder = await mkdtemp(path.join(os.tmpdir(), "conclave-certificate-"));
  try {
    const [authority, own] = [path.join(folder, "authority.pem"), path.join(folder, "own.pem")];
    await writeFile(authority, trusted);
    await writeFile(own, chain);
    const options = ["-x509_strict", "-purpose", "sslserver", "-verify_hostname", CERTIFICATE_NAME];
    const { status, stdout, stderr } = spawnSync("openssl", [
      "verify",
      ...options,
      "-CAfile",
      authority,
      "-untrusted",
      own,
      own,
    ]);
    return { isValid: status === 0, output: `${stdout}${stderr}` };
  } finally {
    await rm(folder, { recursive: true });
  }
}

const hasOpenSsl = spawnSync("openssl", ["version"]).status === 0;
const opensslTest = hasOpenSsl ? test : (name: string) => test.skip(name, "needs the command openssl");

opensslTest("OpenSSL accepts the certificate of a node, for the authority of its secret only", async () => {
  // Keys and signatures with leading zeros are encoded differently, so several are tried.
  for (let i = 0; i < 20; i++) {
    const authority = newAuthority();
    const certificate = createServerCertificate([authority])?.cert ?? "";
    const { isValid, output } = await verify(authorityCertificate(authority), certificate);
    assert.ok(isValid, output);
    assert.not((await verify(authorityCertificate(newAuthority()), certificate)).isValid);
  }
});

opensslTest(
  "while a secret is replaced, OpenSSL accepts the certificate for the authority of the old secret, too",
  async () => {
    const [fresh, old] = [newAuthority(), newAuthority()];
    const certificate = createServerCertificate([fresh, old])?.cert ?? "";
    for (const trusted of [fresh, old]) {
      const { isValid, output } = await verify(authorityCertificate(trusted), certificate);
      assert.ok(isValid, output);
    }
  },
);

test("a certificate has the fixed name of all nodes, and is valid from 1970 to 9999", () => {
  const certificate = new X509Certificate(createServerCertificate([newAuthority()])?.cert ?? "");
  assert.is(certificate.subjectAltName, `DNS:${CERTIFICATE_NAME}`);
  assert.match(certificate.validFrom, /1970/);
  assert.match(certificate.validTo, /9999/);
});

test("a process with the public half of an authority can trust certificates, and not create any", () => {
  const authority = newAuthority();
  const publicHalf = { ...authority, privateKey: null };
  const certificate = new X509Certificate(createServerCertificate([authority])?.cert ?? "");
  assert.ok(certificate.checkIssued(new X509Certificate(authorityCertificate(publicHalf))));
  assert.is(createServerCertificate([publicHalf]), null);
});

test.run();
