/** Chooses the events that `conclave start` shows: by default the elections and the failures, but no routine. */

import { formatLog, type LogEntry, type LogOptions, type ProcessEvent } from "../console/index.ts";

/** Every node reports these at each start. `--log-level debug` shows them. */
const ROUTINE: readonly ProcessEvent["type"][] = [
  "listening",
  "recovered",
  "first-start",
  "configuration-changed",
  "quota-changed",
  "protocol-activated",
  "quorum-regained",
];

/** These events are hidden while the whole cluster stops, because each node then loses all other nodes. */
const EXPECTED_AT_STOP: readonly ProcessEvent["type"][] = ["quorum-lost", "leadership-transfer-failed"];

/** Shorter delays of the event loop are common while five processes start on one host. */
const MIN_STALL_MS = 500;

const isNoise = (event: ProcessEvent): boolean =>
  ROUTINE.includes(event.type) ||
  event.type === "no-leader" || // Repeats `quorum-lost`, with advice for production.
  (event.type === "quorum-lost" && event.isStarting) ||
  (event.type === "stalled" && event.lagMs < MIN_STALL_MS);

/** Returns the log line of an event, or null if the demo does not show the event. */
export function formatDemoLog(options: LogOptions, entry: LogEntry, isStopping: boolean): string | null {
  const { event } = entry;
  if (isStopping && EXPECTED_AT_STOP.includes(event.type)) return null;
  const isDefault = options.logFormat === "pretty" && options.logLevel === "info";
  if (!isDefault || entry.process === "cluster") return formatLog(options, entry);
  if (isStopping) return formatLog({ ...options, logLevel: "error" }, entry);
  if (isNoise(event)) return null;
  // Shows `leader-announced` although its level is debug, because it is the final step of an election.
  return formatLog(event.type === "leader-announced" ? { ...options, logLevel: "debug" } : options, entry);
}
