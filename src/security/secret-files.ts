/** Reads the files of secrets and certificates. */

import { readFileSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { decodeTextFile } from "../base/codec/text-file.ts";
import { ConclaveError, isError } from "../base/errors.ts";

/**
 * Returns the content of the file that an option or variable names.
 *
 * @throws ConclaveError `SECRET_INVALID`, without the path, because a user might have passed the secret instead of its
 * path
 */
export type SecretReader = (path: string, source: string) => string;

/** Reads the file synchronously. `join` and `connect` use `loadSecretFiles` instead, which does not block. */
export const readSecretFile: SecretReader = (path, source) => {
  try {
    return decodeTextFile(readFileSync(path));
  } catch (error) {
    throw unreadable(source, error);
  }
};

/** Reads files without blocking the thread, and returns a reader that knows only these files. Never rejects. */
export async function loadSecretFiles(paths: readonly (string | undefined)[]): Promise<SecretReader> {
  const results = new Map<string, unknown>();
  for (const path of paths)
    if (path !== undefined)
      results.set(
        path,
        await readFile(path)
          .then(decodeTextFile)
          .catch((error) => error),
      );
  return (path, source) => {
    const result = results.get(path);
    if (typeof result !== "string") throw unreadable(source, result);
    return result;
  };
}

function unreadable(source: string, error: unknown): ConclaveError {
  const reason = isError(error) ? ("code" in error && error.code) || error.name : "unknown reason";
  const remedy = "Set it to the path of a file that this process may read, and not to its content.";
  return new ConclaveError("SECRET_INVALID", `The file in ${source} can't be read (${reason}). ${remedy}`);
}
