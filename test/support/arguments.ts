/** Parses the arguments of a command in this process. */

import { Command } from "commander";

/** Returns a command that throws an error for wrong arguments, instead of printing it and ending the process. */
export const throwingCommand = (): Command => new Command().exitOverride().configureOutput({ writeErr: () => {} });
