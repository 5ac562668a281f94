/** The configuration file, `cluster.config.json`. */

export { hostOf, parseConfig, portOf, readConfig } from "./config.ts";
export { configOfInvitation, createInvitation } from "./invitation.ts";
export { type Config, isNodeId } from "./schema.ts";
