/** The schema of the tables, unless the program or the command line names another. */

export const DEFAULT_SCHEMA = "conclave";
