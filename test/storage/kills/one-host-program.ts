/**
 * Increments a key in a data directory, and prints its value. Kills itself after the given number of calls that can
 * change a folder, or with -1 after it has printed. Unlike a `Disk`, these calls include those for locks and sockets.
 */

import { promises, writeSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import { join } from "../../../src/index.ts";

const [dataDir = "", maxSteps] = process.argv.slice(2);
const kill = (): true => process.kill(process.pid, "SIGKILL");
let steps = 0;

for (const name of ["mkdir", "open", "writeFile", "link", "symlink", "rename", "chmod", "rm", "unlink"] as const) {
  const counted = new Proxy(promises[name], {
    apply: (call, self, args) => (steps++ === Number(maxSteps) ? kill() : Reflect.apply(call, self, args)),
  });
  Object.assign(promises, { [name]: counted });
}
syncBuiltinESMExports();

const node = await join({ oneHost: true, dataDir, thread: false });
const count = Number((await node.client.get("count"))?.value ?? 0) + 1;
await node.client.put("count", `${count}`);
writeSync(1, `${count}`);
if (maxSteps === "-1") kill();
await node.close();
