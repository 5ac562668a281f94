/**
 * The permissions of Deno, which asks at the terminal for each one that is missing, and the permission model of Node.
 */

import { readText } from "../../base/api/settings.ts";
import { ConclaveError } from "../../base/errors.ts";

type Permission =
  | { readonly name: "net" | "run" }
  | { readonly name: "read" | "write"; readonly path: string }
  | { readonly name: "env"; readonly variable: string }
  | { readonly name: "sys"; readonly kind: string };

type Check = (permission: Permission) => { readonly state: string };

const { Deno } = globalThis as { readonly Deno?: { readonly permissions: { querySync: Check; requestSync: Check } } };

/** Checks a permission without prompting. Use it for things that Conclave can do without. */
export const isPermitted = (permission: Permission): boolean =>
  Deno === undefined || Deno.permissions.querySync(permission).state === "granted";

/** Returns an environment variable; undefined if it is not set, or if the program is not permitted to read it. */
export function readOptionalVariable(variable: string): string | undefined {
  const value = isPermitted({ name: "env", variable }) ? globalThis.process?.env[variable] : undefined;
  return value && readText(value);
}

/**
 * Asks for the missing permissions, if there is a terminal.
 *
 * @param purpose completes "Deno does not permit this program to"
 * @throws ConclaveError `CONFIG_INVALID`
 */
export function requirePermissions(purpose: string, permissions: readonly Permission[]): void {
  const missing = permissions.filter(
    (one) => Deno !== undefined && Deno.permissions.requestSync(one).state !== "granted",
  );
  if (missing.length === 0) return;
  const flags = missing.map(({ name, ...scope }) => [`--allow-${name}`, ...Object.values(scope)].join("="));
  throw new ConclaveError(
    "CONFIG_INVALID",
    `Deno does not permit this program to ${purpose}. Run it with ${flags.join(" ")}.`,
  );
}

/**
 * Refuses to keep data in files under Node's permission model, which disables `fsync` whatever the program may write.
 *
 * @throws ConclaveError `CONFIG_INVALID`
 */
export function requireFlushes(): void {
  if (Deno !== undefined || process.permission === undefined) return;
  throw new ConclaveError(
    "CONFIG_INVALID",
    "With --permission or --permission-audit, Node can't flush files, so a node would lose data in a power failure. " +
      "Leave out that flag, keep the data in PostgreSQL with the option `storage`, or run the node in another " +
      "process, and call `connect`.",
  );
}
