/** A process that runs the bank as an actor, until SIGTERM. Its argument has the options of `connect`, as JSON. */

import { connect } from "../../../src/index.ts";
import { bankActor } from "./banks.ts";

process.once("disconnect", () => process.exit(1));
const client = await connect({ ...JSON.parse(process.argv[2] ?? ""), actors: [bankActor] });
process.once("SIGTERM", () => client.close().then(() => process.exit()));
process.send?.("ready");
