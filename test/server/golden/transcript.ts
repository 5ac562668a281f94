/** Collects the output of a command, without the details that depend on timing or random numbers. */

import { stripVTControlCharacters } from "node:util";
import { describeEvent, type ProcessEvent } from "../../../src/tools/cli/output/events.ts";
import type { Host } from "./host.ts";

/** Warnings and errors are shown, and other events are not. These are the exceptions. */
const IS_SHOWN: { readonly [Type in ProcessEvent["type"]]?: boolean } = {
  "link-lost": false,
  "link-rejected": false,
  "quorum-lost": false,
  "no-leader": false,
  "leadership-transfer-failed": false,
};

const isShown = (event: ProcessEvent): boolean =>
  IS_SHOWN[event.type] ?? ["warn", "error"].includes(describeEvent(event).level);

const nameOf = (event: ProcessEvent): string => (event.type === "failed" ? `failed ${event.code}` : event.type);

/** Removes the random part from the ids of replicas. */
export const withoutSuffixes = (text: string): string => text.replace(/\b(r\d)-[a-z0-9]{8}\b/g, "$1");

const withoutNumbers = (text: string): string =>
  text.replace(/\b(index|entry|term) \d+/g, "$1 N").replace(/\b[\d.]+ (ms|entries|KiB)\b/g, "N $1");

export class Transcript {
  /** The error of the last call that has failed. */
  lastError: Error | null = null;
  readonly #lines: string[] = [];
  /** The number of events that earlier commands have covered. */
  readonly #eventCounts = new Map<Host, number>();

  write(text: string): void {
    const lines = withoutNumbers(withoutSuffixes(stripVTControlCharacters(text))).split("\n");
    this.#lines.push(...lines.map((line) => line.trimEnd()).filter((line) => line !== ""));
  }

  /** Returns the output of the command, followed by a line for each host that has new events. */
  end(hosts: readonly Host[]): string[] {
    for (const host of hosts) {
      const names = new Set(host.events.slice(this.#eventCounts.get(host)).filter(isShown).map(nameOf));
      this.#eventCounts.set(host, host.events.length);
      if (names.size > 0) this.write(`${host.name} reports: ${[...names].join(", ")}`);
    }
    return this.#lines.splice(0);
  }
}
