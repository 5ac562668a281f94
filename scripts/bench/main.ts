/** `npm run bench`: runs the comparison that the first argument names, or else the main benchmark. */

import { invalidArgument } from "../../src/base/errors.ts";
import { fail } from "../../src/tools/cli/processes/command.ts";
import { installPackages } from "../../test/packages/install.ts";
import { COMPARISONS } from "./names.ts";

const name = process.argv[2];

if (name === undefined || name.startsWith("-")) await import("./command.ts");
else if (COMPARISONS.has(name)) {
  installPackages();
  process.argv.splice(2, 1);
  // run.ts has turned on Node's cache of compiled code, with which nodes would restart faster than they do for users.
  delete process.env["NODE_COMPILE_CACHE"];
  await import(`./${name}.ts`);
} else fail(invalidArgument(`Unknown benchmark "${name}". Choose from ${[...COMPARISONS.keys()].join(", ")}.`));
