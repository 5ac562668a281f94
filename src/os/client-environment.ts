/** The real environment of a client. */

import { standardClock, standardRandom } from "../base/async/clock.ts";
import type { ClientEnvironment } from "../base/environment.ts";
import { createSecurity, loadSecurityFiles, type SecurityOptions } from "../security/create-security.ts";
import { network } from "./network/network.ts";
import { PROCESS_NAME } from "./process/process-name.ts";

/** @throws ConclaveError `SECRET_INVALID`, `INVALID_ARGUMENT` */
export async function createClientEnvironment(options: SecurityOptions): Promise<ClientEnvironment> {
  const security = createSecurity(options, standardClock, await loadSecurityFiles(options));
  return { clock: standardClock, random: standardRandom, network, security, processName: PROCESS_NAME };
}
