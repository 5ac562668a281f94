/** The `conclave` command of a future release, which has a new protocol version. */

import { runCommandLine } from "../../../src/tools/cli/command-line.ts";
import { PROTOCOL_VERSIONS } from "../../../src/transport/link/index.ts";

Object.assign(PROTOCOL_VERSIONS, { highest: PROTOCOL_VERSIONS.highest + 1 });
await runCommandLine(process.argv.slice(2));
