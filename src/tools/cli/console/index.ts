/** Terminal output: the log, the prompt and its commands. */

export type { ConsoleCommand, ConsoleContext } from "./command.ts";
export { splitLine } from "./command.ts";
export { CLIENT_COMMANDS, errorText, helpText, runCommand } from "./commands.ts";
export { describeEvent, LOG_LEVELS, type LogLevel, type ProcessEvent } from "./events.ts";
export {
  formatLog,
  LOG_FORMATS,
  type LogEntry,
  type LogOptions,
  logEntry,
  logLine,
  messageText,
  parseLog,
} from "./log.ts";
export { type Repl, startRepl } from "./repl.ts";
export {
  byteSize,
  colourOf,
  colours,
  describeMissingPayloads,
  errorColours,
  jsonText,
  leaderText,
  table,
} from "./text.ts";
