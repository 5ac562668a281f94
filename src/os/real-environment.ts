/** The real environment on Node, Deno and Bun. */

import { standardClock, standardRandom } from "../base/async/clock.ts";
import type { Environment } from "../base/environment.ts";
import { createSecurity } from "../security/create-security.ts";
import { readSecretVariables } from "../security/secret-variables.ts";
import type { Security } from "../security/security.ts";
import { disk } from "./disk/disk.ts";
import { network } from "./network/network.ts";
import { isOnHostingPlatform } from "./process/host.ts";
import { getMemoryLimit } from "./process/memory-limit.ts";
import { readOptionalVariable } from "./process/permissions.ts";
import { PROCESS_NAME } from "./process/process-name.ts";

/**
 * The real clock, random numbers, network and disk: the default of the option `environment`. The secrets are
 * those in the environment variables CONCLAVE_SECRET or CONCLAVE_SECRET_FILE.
 */
export const realEnvironment: Environment = {
  clock: standardClock,
  random: standardRandom,
  network,
  disk,
  processName: PROCESS_NAME,
  getThreadCpuMs() {
    const { user, system } = process.threadCpuUsage();
    return (user + system) / 1_000;
  },
  get memoryBytes() {
    return getMemoryLimit();
  },
  /**
   * Returns the same object as long as the variables do not change. All parts of a process thus share one certificate,
   * and the secret's file is read only once, so a later failure to read it has no effect.
   */
  get security() {
    const variables = JSON.stringify(readSecretVariables());
    if (variables !== last?.variables) last = { variables, security: createSecurity({}, standardClock) };
    return last.security;
  },
};

let last: { readonly variables: string; readonly security: Security | undefined } | undefined;

/** True if NODE_ENV is "development" or "test". */
export const isDevelopment = (): boolean => ["development", "test"].includes(readOptionalVariable("NODE_ENV") ?? "");

/**
 * True if NODE_ENV is "production", and on a hosting platform outside of development. A variable that Deno does not
 * permit the program to read counts as not set.
 */
export const isProduction = (): boolean =>
  readOptionalVariable("NODE_ENV") === "production" || (isOnHostingPlatform() && !isDevelopment());
