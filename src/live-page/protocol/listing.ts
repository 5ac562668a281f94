/** The tables that the prompt prints and the live page draws: of queues, jobs, locks and actors. */

/** A command of the prompt, such as `["jobs", "mails", "failed"]`. */
export type CommandWords = readonly string[];

/** The response of `GET /ui/listing?command=JSON`. Its strings are for display, and can contain any character. */
export interface Listing {
  readonly tables: readonly Table[];
  /** A search field on the page. The text that the user enters replaces the null in `command`. */
  readonly search?: { readonly label: string; readonly text: string; readonly command: readonly (string | null)[] };
}

export interface Table {
  readonly title: string;
  /** The headings of the columns. Empty if each row is a name and its value. */
  readonly columns: readonly string[];
  readonly rows: readonly Row[];
  /** Buttons that act on the object that the whole table describes. */
  readonly buttons?: readonly Button[];
  /** A remark that the table is empty, or that there are more rows. */
  readonly note?: string | undefined;
  /** The command that lists the next page of rows. */
  readonly next?: CommandWords | undefined;
}

export interface Row {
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
