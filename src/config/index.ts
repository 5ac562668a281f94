/** The configuration file, `cluster.config.json`. */

export { hostOf, parseConfig, portOf, readConfig } from "./config.ts";
export { type Config, isNodeId } from "./schema.ts";
