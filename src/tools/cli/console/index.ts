/**
 * Terminal output: the log, the prompt and its commands. This file loads all of them, so a process without a prompt
 * imports log.ts or text.ts instead.
 */

export type { ConsoleCommand, ConsoleContext } from "./command.ts";
export { splitLine } from "./command.ts";
export { CLIENT_COMMANDS, helpText, runCommand } from "./commands.ts";
export { describeEvent, type ProcessEvent } from "./events.ts";
export {
  formatLog,
  type LogEntry,
  type LogOptions,
  logEntry,
  logLine,
  messageText,
  parseLog,
} from "./log.ts";
export { Pipe } from "./pipe.ts";
export { type Repl, startRepl } from "./repl.ts";
export {
  colourOf,
  colours,
  errorText,
  jsonText,
  leaderText,
  table,
} from "./text.ts";
