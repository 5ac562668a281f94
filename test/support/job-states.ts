/** The `states` with which `drain` empties a queue of the jobs that have yet to run. */
export const UNSTARTED = ["waiting", "delayed", "waiting-children"] as const;
