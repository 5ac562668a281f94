/** A node with the bank as its `StateMachine`. Its argument has the options of `join`, as JSON. */

import { join } from "../../../src/index.ts";
import { createBankMachine } from "./banks.ts";

process.once("disconnect", () => process.exit(1));
await join({ ...JSON.parse(process.argv[2] ?? ""), machine: createBankMachine });
process.send?.("ready");
