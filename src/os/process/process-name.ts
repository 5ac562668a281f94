/** The name by which operators find this process. */

import { hostname } from "node:os";
import { basename, isAbsolute } from "node:path";
import { isPermitted } from "./permissions.ts";

const host = isPermitted({ name: "sys", kind: "hostname" }) ? hostname() : "unknown host";

/**
 * Only an absolute path is the program's file. After `node -e`, `argv[1]` is an argument instead, which might be a
 * secret.
 */
const [, file = ""] = process.argv;
const program = isAbsolute(file) ? `, ${basename(file)}` : "";

/** For example `web-1, pid 4711, server.js`. */
export const PROCESS_NAME: string = `${host}, pid ${process.pid}${program}`;
