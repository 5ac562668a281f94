/**
 * Node's cache of compiled code, which all processes of a demo share. Compiling takes most of the start of a process,
 * above all from the sources, where Node also strips the types. Deno and Bun have their own caches.
 */

import { lstatSync, mkdirSync } from "node:fs";
import * as module from "node:module";
import * as os from "node:os";
import * as path from "node:path";

/**
 * Turns the cache on for this process and its children, unless it is on already.
 *
 * @param preferred the folder for the cache. Without one that can be written, a temporary folder of this user is used
 */
export function useCompileCache(preferred?: string): void {
  if ("Deno" in globalThis || "Bun" in globalThis) return;
  if (process.env["NODE_COMPILE_CACHE"] !== undefined || module.getCompileCacheDir() !== undefined) return;
  if (!enableIn(preferred)) enableIn(makePrivateFolder());
}

function enableIn(folder: string | undefined): boolean {
  if (folder === undefined) return false;
  const isEnabled = module.enableCompileCache(folder).status === module.constants.compileCacheStatus.ENABLED;
  // With the variable, a child also finds its first file in the cache, and so never loads the stripper of types.
  if (isEnabled) process.env["NODE_COMPILE_CACHE"] = folder;
  return isEnabled;
}

/** Returns undefined if another user could write to the folder, because Node runs the code that it finds there. */
function makePrivateFolder(): string | undefined {
  const uid = process.getuid?.(); // Windows has none, but there the temporary folder belongs to the user.
  const folder = path.join(os.tmpdir(), `conclave-compile-cache-${uid ?? 0}`);
  try {
    mkdirSync(folder, { recursive: true, mode: 0o700 });
    const found = lstatSync(folder);
    return uid === undefined || (found.uid === uid && (found.mode & 0o077) === 0) ? folder : undefined;
  } catch {
    return undefined;
  }
}
