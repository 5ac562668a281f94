/** The directory: a service that knows the addresses of the nodes and the current leader. */

export type { DirectoryEvent } from "./directory.ts";
export { type DirectoryOptions, type RunningDirectory, startDirectory } from "./start.ts";
