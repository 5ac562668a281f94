/** A worker of `node:cluster` that tries to listen on a port, and to attach a node to a server. Reports both outcomes. */

import { createServer } from "node:http";
import { network } from "../../../src/platform/runtime/network/network.ts";
import { networkOn } from "../../../src/platform/runtime/network/shared-server.ts";
import { LISTEN } from "../../support/network.ts";
import { codeOf } from "./code-of.ts";

const options = { ...LISTEN, port: Number(process.argv[2]) };
const own = await codeOf(network.listen(options, () => {}));
const shared = await codeOf(networkOn(createServer(), "/conclave").listen(options, () => {}));
process.send?.({ own, shared });
