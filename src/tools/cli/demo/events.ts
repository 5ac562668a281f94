/** Chooses the events that `conclave start` shows: by default the elections and the failures, but no routine. */

import type { ProcessEvent } from "../output/events.ts";
import { UNLIMITED_WIDTH, wrapAfter } from "../output/layout.ts";
import { formatLog, type LogEntry, type LogOptions } from "../output/log.ts";

/** Every node reports these at each start. `--log-level debug` shows them. */
const ROUTINE: readonly ProcessEvent["type"][] = [
  "listening",
  "recovered",
  "first-start",
  "configuration-changed",
  "quota-changed",
  "version-activated",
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

/** Formats the events of all processes of one demo. */
export class DemoLog {
  readonly #options: LogOptions;
  /** The nodes whose loss of the majority the demo has shown. Only for those is it news that they have regained it. */
  readonly #nodesWithoutMajority = new Set<string>();

  /** The term of each node's most recent pre-vote. While a majority is paused, a node repeats it twice a second. */
  readonly #preVotes = new Map<string, number>();

  constructor(options: LogOptions) {
    this.#options = options;
  }

  /** Returns the log line of an event, wrapped at `width`, or null if the demo does not show the event. */
  format(entry: LogEntry, isStopping: boolean, width = UNLIMITED_WIDTH): string | null {
    const write = (given: LogOptions) => formatLog(given, entry, (start, text) => wrapAfter(start, text, width));
    const options = this.#options;
    const { event, process } = entry;
    if (isStopping && EXPECTED_AT_STOP.includes(event.type)) return null;
    const isDefault = options.logFormat === "pretty" && options.logLevel === "info";
    if (!isDefault || process === "cluster") return write(options);
    if (isStopping) return write({ ...options, logLevel: "error" });
    if (isNoise(event)) return null;
    if (event.type === "following" || event.type === "quorum-regained") this.#preVotes.delete(process);
    if (event.type === "pre-vote-started") {
      if (this.#preVotes.get(process) === event.term) return null;
      this.#preVotes.set(process, event.term);
    }
    if (event.type === "quorum-lost") this.#nodesWithoutMajority.add(process);
    if (event.type === "quorum-regained" && !this.#nodesWithoutMajority.delete(process)) return null;
    // Shows `leader-announced` although its level is debug, because it is the final step of an election.
    return write(event.type === "leader-announced" ? { ...options, logLevel: "debug" } : options);
  }
}
