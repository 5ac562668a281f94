/** The tables that the prompt prints and the live page draws: of queues, jobs, locks and actors. */

/** A command of the prompt, such as `["jobs", "mails", "failed"]`. */
export type CommandWords = readonly string[];

/** The answer of `GET /ui/listing?command=JSON`. Its texts are for display, and may contain any character. */
export interface Listing {
  readonly tables: readonly Table[];
  /** A field of the page. Its text replaces the null in the command. */
  readonly search?: { readonly label: string; readonly text: string; readonly command: readonly (string | null)[] };
}

export interface Table {
  readonly title: string;
  /** None if each row is a name and its value. */
  readonly columns: readonly string[];
  readonly rows: readonly Row[];
  /** For the thing that the whole table describes. */
  readonly buttons?: readonly Button[];
  /** Says that there are no rows, or more. */
  readonly note?: string | undefined;
  /** Lists the following rows. */
  readonly next?: CommandWords | undefined;
}

export interface Row {
  readonly cells: readonly Cell[];
  readonly buttons?: readonly Button[];
}

export interface Cell {
  readonly text: string;
  /** Lists the details. */
  readonly link?: CommandWords;
  /** It needs the attention of an operator. */
  readonly isBad?: boolean;
  /** Its line breaks and its indentation are kept, as for a stack. */
  readonly hasLines?: boolean;
  /** The lines of a tree before the text: for each level, one of "│", "├", "└" and a space. */
  readonly branch?: string;
}

/** Runs a command that changes something, after a question. */
export interface Button {
  readonly label: string;
  readonly question: string;
  readonly consequence: string;
  readonly command: CommandWords;
}
