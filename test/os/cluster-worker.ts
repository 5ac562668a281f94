/** A worker of `node:cluster` that tries to listen on a port. Reports the outcome. */

import { network } from "../../src/os/network/network.ts";
import { LISTEN } from "../support/network.ts";
import { codeOf } from "./code-of.ts";

const options = { ...LISTEN, port: Number(process.argv[2]) };
process.send?.(await codeOf(network.listen(options, () => {})));
