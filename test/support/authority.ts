/** Certificate authorities like those of users, made with OpenSSL. */

import { spawnSync } from "node:child_process";
import { mkdtempSync, rmSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import type { TlsFiles } from "../../src/index.ts";

export const hasOpenSsl = spawnSync("openssl", ["version"]).status === 0;

export const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-certificates-"));
process.once("exit", () => rmSync(folder, { recursive: true, force: true }));

const openssl = (...args: readonly string[]): void => {
  const { status, stderr } = spawnSync("openssl", args, { cwd: folder, encoding: "utf8" });
  if (status !== 0) throw new Error(stderr);
};

const EC_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"];

/** Creates an authority, and returns a function that issues its certificates. By default they are for 127.0.0.1. */
export function createAuthority(name: string): (of: string, names?: string, subject?: string) => TlsFiles {
  openssl("req", "-x509", ...EC_KEY, "-keyout", `${name}.key`, "-out", `${name}.pem`, "-subj", `/CN=${name}`);
  return (of, names = "IP:127.0.0.1", subject = `/CN=${of}`) => {
    openssl(
      "req",
      "-x509",
      ...EC_KEY,
      "-keyout",
      `${of}.key`,
      "-out",
      `${of}.pem`,
      "-subj",
      subject,
      "-CA",
      `${name}.pem`,
      "-CAkey",
      `${name}.key`,
      "-addext",
      `subjectAltName=${names}`,
      "-addext",
      "basicConstraints=CA:FALSE",
    );
    return {
      cert: path.join(folder, `${of}.pem`),
      key: path.join(folder, `${of}.key`),
      ca: path.join(folder, `${name}.pem`),
    };
  };
}
