/** The events of a process of the command line, with their levels and messages. A node's are in `server/event-messages.ts`. */

import type { BackupProgress } from "../../../backup.ts";
import { onOneLine } from "../../../base/codec/escape.ts";
import { byteSize } from "../../../base/units.ts";
import type { DirectoryEvent } from "../../../directory/directory.ts";
import {
  AT_LEVEL,
  describeBackupProgress,
  describeNodeEvent,
  type EventText,
  joinDetail,
  type LogLevel,
} from "../../../server/event-messages.ts";
import type { NodeEvent } from "../../../server/index.ts";
import type { ActorEvent } from "../../../transport/actor-system/index.ts";
import { colourOf, colours, describeMissingPayloads } from "./text.ts";

/** Events of a process itself, and of the processes that it starts. */
type ProcessLifeEvent =
  | { readonly type: "child-started"; readonly child: string; readonly pid: number }
  /** One of `exitCode` and `signal` is null. */
  | {
      readonly type: "child-exited";
      readonly child: string;
      readonly exitCode: number | null;
      readonly signal: string | null;
      readonly expected: boolean;
    }
  | { readonly type: "child-stderr"; readonly child: string; readonly line: string }
  | {
      readonly type: "backup-saved";
      readonly file: string;
      readonly index: number;
      readonly bytes: number;
      readonly isRestored: boolean;
      readonly missingPayloads: number;
    }
  | ({ readonly type: "backup-progress" } & BackupProgress)
  | { readonly type: "backup-scheduled"; readonly dueAt: string }
  | { readonly type: "failed"; readonly code: string; readonly error: string }
  | { readonly type: "stopping" }
  | { readonly type: "stopped" };

export type ProcessEvent = NodeEvent | DirectoryEvent | ActorEvent | ProcessLifeEvent;

export const LOG_LEVELS = ["debug", "info", "warn", "error"] as const satisfies readonly LogLevel[];

export interface LogMessage {
  readonly level: LogLevel;
  /** One line, without control characters. */
  readonly text: string;
}

const { debug, info, warn, error } = AT_LEVEL;
const node = (id: string): string => colourOf(id)(id);

/**
 * Returns the level and text of an event. The strings in the event are escaped, because they can come from another
 * process, which must not be able to forge a log line.
 */
export function describeEvent(event: ProcessEvent): LogMessage {
  const described = describe(escaped(event));
  return { level: described.level, text: joinDetail(described) };
}

const escaped = (event: ProcessEvent): ProcessEvent =>
  JSON.parse(JSON.stringify(event), (_key, value) => (typeof value === "string" ? onOneLine(value) : value));

function describe(event: ProcessEvent): EventText {
  switch (event.type) {
    case "member-registered":
      return debug(`registered ${node(event.name)} at ${event.url}`);
    case "member-unregistered":
      return debug(`${node(event.name)} has disconnected`);
    case "leader-announced":
      return debug(`tells its clients that ${node(event.leader)} leads term ${event.term}`);
    case "leader-stepped-down":
      return debug(`${node(event.leader)} no longer leads term ${event.term}`);

    case "child-started":
      return debug(`started ${node(event.child)}, pid ${event.pid}`);
    case "child-exited": {
      const how =
        event.signal === null ? `has ended with exit code ${event.exitCode}` : `was killed by ${event.signal}`;
      return (event.expected ? debug : error)(`${node(event.child)} ${how}`);
    }
    case "child-stderr":
      return warn(`${node(event.child)}: ${event.line}`);
    case "backup-saved": {
      const saved = `saved ${byteSize(event.bytes)} up to index ${event.index} in ${event.file}`;
      if (event.missingPayloads > 0) return warn(`${saved}. ${describeMissingPayloads(event.missingPayloads)}`);
      if (event.isRestored) return info(`${saved}, and restored it as a test`);
      return warn(`${saved}, but can't test a restore: it contains a state machine that this program does not have`);
    }
    case "backup-progress":
      return describeBackupProgress(event);
    case "backup-scheduled":
      return info(`the folder has a recent backup; the next one is due at ${event.dueAt}`);
    case "failed":
      return error(`${event.code} ${event.error}`);
    case "stopping":
      return info("stopping");
    case "stopped":
      return info("stopped");
    default:
      return describeNodeEvent(event, { node, bold: colours.bold });
  }
}
