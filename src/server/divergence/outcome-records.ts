/**
 * Keeps a summary of the records of outcomes (see `outcome-check.ts`) that are in the log, committed or not. The
 * summary is available before the node applies these records.
 */

import { type CommandRun, idOfRun } from "../../machine/index.ts";
import { type Entry, EntryKind } from "../../raft/index.ts";
import { recordHeadOf } from "../../transport/protocol/entry.ts";
import type { NodeEvent } from "../events.ts";

export class OutcomeRecords {
  /** The index of the last entry whose outcome is in a record. */
  through = 0;
  /** The newest record, until `OutcomeCheck` has compared it. */
  newest: Entry | null = null;
  /** The ids of the commands that a leader has skipped (option `skipCommands`), each with the index of its record. */
  readonly skipped = new Map<string, number>();

  /** Emits `command-resumed` for a command from before the start, unless a record shows that the command has ended. */
  reportIfUnrecorded(run: CommandRun, onEvent: (event: NodeEvent) => void): void {
    const { machine, command, index } = run;
    if (index > this.through) onEvent({ type: "command-resumed", machine, command, index, id: idOfRun(run) });
  }

  /** Called for each entry that is appended to the log. The entry replaces all entries from its index on. */
  add(entry: Entry): void {
    const { index, kind, payload } = entry;
    this.through = Math.min(this.through, index - 1);
    if (this.skipped.size > 0) for (const [id, at] of this.skipped) if (at >= index) this.skipped.delete(id);
    const head = kind === EntryKind.command ? recordHeadOf(payload) : null;
    if (head === null) return;
    this.newest = entry;
    this.through = Math.max(this.through, head.through);
    for (const id of head.skipped) this.skipped.set(id, index);
  }
}
