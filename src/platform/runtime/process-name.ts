/** The name by which operators find this process. */

import { hostname } from "node:os";
import { isPermitted } from "./permissions.ts";

const host = isPermitted({ name: "sys", kind: "hostname" }) ? hostname() : "unknown host";

/** Returns, for example, `web-1, pid 4711`. */
export const PROCESS_NAME: string = `${host}, pid ${process.pid}`;
