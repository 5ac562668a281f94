/** The results of `npm run bench -- socket.io`, and their tables in Markdown. */

import { grouped } from "../comparison.ts";
import { markdown, short } from "../ratios.ts";

export const SYSTEMS = ["Conclave", "Socket.IO"] as const;
export type System = (typeof SYSTEMS)[number];

export const SMALL_ROOM_SIZE = 10;

const ROWS = {
  answer_round_trips: "round trips to the first response",
  room_round_trips: "round trips to be in a room",
  page_kib: "KiB of memory for a page",
  connection_cpu_ms: "ms of CPU for a connection",
  idle_cpu_us: "µs of CPU for an idle page and second",
  large_cpu_us: "one room: µs of CPU for a delivery",
  large_bytes: "one room: other bytes for a delivery",
  small_cpu_us: "rooms of ten: µs of CPU for a delivery",
  small_bytes: "rooms of ten: other bytes for a delivery",
  volatile_cpu_us: "cursors in rooms of ten: µs of CPU for a delivery",
  missing: "missing messages",
  start_s: "restart: s until the server listens",
  back_s: "restart: s until all pages are back",
  http_wait_ms: "restart: longest wait of an HTTP request, ms",
  logins: "restart: requests to the login route",
};

export type Figures = Partial<Record<keyof typeof ROWS, number>>;

export interface CrowdColumn {
  readonly system: System;
  readonly servers: number;
  /** The sums of all servers. */
  readonly all: Figures;
  /** With several servers, the share of the leader's process. */
  readonly leader?: Figures;
}

/** The content of the file that `--save` writes. */
export interface CrowdResults {
  /** The versions of all programs, and the processors. */
  readonly setup: string;
  readonly pages: number;
  readonly restart_pages: number;
  readonly columns: readonly CrowdColumn[];
}

const nameOf = ({ system, servers }: CrowdColumn): string =>
  `${system}, ${servers === 1 ? "one host" : `${servers} servers`}`;

const SUMMARY = ["page_kib", "connection_cpu_ms", "large_cpu_us", "small_cpu_us", "volatile_cpu_us"] as const;

/** The main costs, as the guide shows them. */
export const crowdSummaryText = ({ columns }: CrowdResults): string =>
  markdown([
    ["", ...columns.map(nameOf)],
    ...SUMMARY.map((key) => [ROWS[key], ...columns.map(({ all }) => short(all[key] ?? Number.NaN))]),
  ]);

/** All figures. The share of the leader's process is in brackets. */
export function crowdText({ setup, pages, restart_pages, columns }: CrowdResults): string {
  const cellOf = (key: keyof Figures, { all, leader }: CrowdColumn): string => {
    const [total, share] = [all[key], leader?.[key]];
    if (total === undefined) return "";
    return share === undefined ? short(total) : `${short(total)} (${short(share)})`;
  };
  const rows = Object.entries(ROWS)
    .map(([key, name]) => [name, ...columns.map((column) => cellOf(key as keyof Figures, column))])
    .filter((row) => row.slice(1).some((cell) => cell !== ""));
  const restart = columns.some(({ all }) => "back_s" in all) ? `, and ${grouped(restart_pages)} at the restart` : "";
  return `${setup}. ${grouped(pages)} pages${restart}.\n\n${markdown([["", ...columns.map(nameOf)], ...rows])}`;
}
