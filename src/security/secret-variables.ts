/**
 * Reads secrets from environment variables. Command-line flags are not used, because other users can see them in the
 * list of processes.
 */

import { readPath, readText, splitList } from "../base/api/settings.ts";
import { ConclaveError } from "../base/errors.ts";
import { ownField } from "../base/own-fields.ts";
import { parseSecret } from "./secret.ts";
import { readSecretFile } from "./secret-files.ts";

/** Stands for "no secret" in a list of secrets. */
export const NO_SECRET = "none";

/**
 * Splits a text into secrets at commas and white space. Each result is a valid secret, or `NO_SECRET`.
 *
 * @param source the option or variable that has the text, for errors
 * @throws ConclaveError `SECRET_INVALID`, without the text
 */
export function splitSecrets(text: string, source: string): string[] {
  if (readText(text) === "") {
    const remedy = 'Set it to a secret from "npx --no-install conclave secret", or leave it out.';
    throw new ConclaveError("SECRET_INVALID", `${source} is empty. ${remedy}`);
  }
  const secrets = splitList(text);
  for (const secret of secrets) if (secret !== NO_SECRET) parseSecret(secret, source);
  return secrets;
}

/**
 * Returns the secrets in CONCLAVE_SECRET, or in the file that CONCLAVE_SECRET_FILE names. The list is empty only if
 * neither variable is set.
 *
 * @throws ConclaveError `SECRET_INVALID`
 */
export function readSecrets(read = readSecretFile): string[] {
  const [text, file] = readSecretVariables();
  if (file === undefined) return text === undefined ? [] : splitSecrets(text, "CONCLAVE_SECRET");
  if (text === undefined) return splitSecrets(read(file, "CONCLAVE_SECRET_FILE"), "The file in CONCLAVE_SECRET_FILE");
  throw new ConclaveError(
    "SECRET_INVALID",
    "CONCLAVE_SECRET and CONCLAVE_SECRET_FILE are both set. Remove one of them.",
  );
}

/** Returns the secret that the process uses: the first of `readSecrets`. @throws ConclaveError `SECRET_INVALID` */
export const readOwnSecret = (): string | undefined => readSecrets().find((secret) => secret !== NO_SECRET);

/**
 * Returns CONCLAVE_SECRET and CONCLAVE_SECRET_FILE.
 *
 * @throws ConclaveError `SECRET_INVALID` if the program is not permitted to read them
 */
export function readSecretVariables(): readonly [text: string | undefined, file: string | undefined] {
  try {
    const file = ownField(process.env, "CONCLAVE_SECRET_FILE");
    return [ownField(process.env, "CONCLAVE_SECRET"), file && readPath(file)];
  } catch (cause) {
    throw new ConclaveError("SECRET_INVALID", NO_PERMISSION, { cause });
  }
}

const NO_PERMISSION =
  "This program may not read the environment variables in which its secret could be. Run it with " +
  '--allow-env=CONCLAVE_SECRET,CONCLAVE_SECRET_FILE, or pass the secret as an option: "none" stands for no secret.';
