/**
 * The responses of `conclave ui` and `conclave start` to the live page, as JSON. Nodes do not serve them. The REPL
 * prints the same tables of queues, jobs, locks and actors.
 */

/** A command of the REPL, such as `["jobs", "mails", "failed"]`. */
export type CommandWords = readonly string[];

/** The response of `GET /ui/listing?command=JSON`. Its strings are for display, and can contain any character. */
export interface Listing {
  readonly tables: readonly ViewTable[];
  /** A search field on the page. The text that the user enters replaces the null in `command`. */
  readonly search?: { readonly label: string; readonly text: string; readonly command: readonly (string | null)[] };
}

export interface ViewTable {
  readonly title: string;
  /** The headings of the columns. Empty if each row is a name and its value. */
  readonly columns: readonly string[];
  readonly rows: readonly ViewRow[];
  /** The columns that the REPL leaves out in a narrow terminal, the least important first, unless they have a bad cell. */
  readonly minorColumns?: readonly string[];
  /** Buttons that act on the object that the whole table describes. */
  readonly buttons?: readonly Button[];
  /** A remark that the table is empty, or that there are more rows. */
  readonly note?: string | undefined;
  /** The command that lists the next page of rows. */
  readonly next?: CommandWords | undefined;
}

export interface ViewRow {
  readonly cells: readonly Cell[];
  readonly buttons?: readonly Button[];
}

export interface Cell {
  readonly text: string;
  /** The command that lists the details of this cell. */
  readonly link?: CommandWords;
  /** Whether the cell needs the attention of an operator. */
  readonly isBad?: boolean;
  /** Whether the cell keeps its line breaks and indentation, as a stack trace does. */
  readonly hasLines?: boolean;
  /** The lines of a tree before the text: for each level, one of "│", "├", "└" and a space. */
  readonly branch?: string;
}

/** A button that runs a command that changes something, after the user has confirmed `question`. */
export interface Button {
  readonly label: string;
  readonly question: string;
  readonly consequence: string;
  readonly command: CommandWords;
}

/** The response of `GET /ui/overview`: the state of the application's queues. Its strings can contain any character. */
export interface Overview {
  /** The problem for the headline; null if the jobs run well. */
  readonly trouble: Trouble | null;
  /** The queues that need attention come first. */
  readonly queues: readonly OverviewRow[];
  /** The number of all queues, and of the failed jobs that they keep. */
  readonly queueCount: number;
  readonly failedCount: number;
  /** The chart of all queues that have no chart of their own, if there are such queues. */
  readonly others: Chart | null;
  /** The period of all charts, such as "5 minutes". */
  readonly period: string;
}

export interface Trouble {
  readonly title: string;
  readonly details: string;
  /** The listing that shows more. */
  readonly link: { readonly text: string; readonly command: CommandWords };
}

/** The ends of jobs in each step of the period, the oldest step first. `retried` counts failed attempts. */
export type Chart = readonly (readonly [completed: number, failed: number, retried: number])[];

export interface OverviewRow {
  readonly name: Cell;
  /** Says what the queue does now, such as "paused". */
  readonly status: Cell;
  /** The numbers of jobs by state, and the longest wait. */
  readonly figures: readonly { readonly label: string; readonly cell: Cell }[];
  /** Null if the queue has no statistics of its own. */
  readonly chart: Chart | null;
  /** Null if the queue has no failed jobs. */
  readonly failures: {
    /** The most frequent reasons, each with how long ago a job has last failed for that reason. */
    readonly reasons: readonly { readonly count: string; readonly reason: Cell; readonly ago: string }[];
    /** Says so if only some of the failed jobs were counted. */
    readonly sample: string | null;
  } | null;
  readonly buttons: readonly Button[];
}

/** The response of `GET /ui/access`. */
export interface AccessResponse {
  /** Whether the secret of the page allows recordings and changes. Otherwise the page shows only data. */
  readonly isAdmin: boolean;
  /**
   * The processes of the nodes, by id. Null unless `conclave start` serves the page, because only that command controls
   * the processes.
   */
  readonly processes: Readonly<Record<string, ProcessState>> | null;
}

export interface ProcessState {
  readonly isRunning: boolean;
  readonly isPaused: boolean;
  /** Whether the node's links to the other nodes are cut. */
  readonly isIsolated: boolean;
}

/** A page of keys, or the reason why they can't be read. */
export type KeyPage =
  | { readonly items: readonly KeyView[]; readonly more: boolean }
  | { readonly items: null; readonly more?: undefined; readonly reason: string };

/** The response of `GET /ui/data?prefix=TEXT&after=KEY`. All values are strings for display, and shortened. */
export interface LiveData {
  readonly keys: KeyPage;
}

interface KeyView {
  readonly key: string;
  readonly value: string;
  readonly revision: number;
  readonly ttlMs?: number;
  readonly isLeased?: true;
}

/** The body of `POST /ui/actions`. */
export type PageAction = NodeAction | { readonly type: "command"; readonly command: CommandWords };

export type NodeAction =
  | { readonly type: "add"; readonly id: string; readonly url: string }
  | { readonly type: (typeof NODE_ACTIONS)[number]; readonly id: string };

/** The actions on a node. The actions after `remove` in this list need `conclave start`. */
export const NODE_ACTIONS = [
  "transfer",
  "remove",
  "kill",
  "restart",
  "pause",
  "resume",
  "isolate",
  "reconnect",
] as const;
