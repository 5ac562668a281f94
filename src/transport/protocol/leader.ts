/** The current leader, in messages of nodes and directories. */

import * as v from "valibot";
import { isUrl } from "../actor-system/index.ts";

export const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const text = v.pipe(v.string(), v.maxLength(255));

/**
 * The address of a process. Checked when a message is decoded, so that the receiver can use it without further checks.
 */
export const address = v.pipe(
  text,
  v.check((url) => isUrl(url), "not a valid address"),
);

export const leaderViewSchema = v.object({
  /** The newest term that the sender knows. */
  term: count,
  /** The leader of this term; null if there is none, or the sender does not know it. */
  leader: v.nullable(v.object({ id: text, url: address })),
});

export type LeaderView = v.InferOutput<typeof leaderViewSchema>;

export const NO_LEADER: LeaderView = { term: 0, leader: null };

/** Returns the URL of the leader in a view that another process has sent; null if it has none, or is not valid. */
export const leaderUrlIn = (view: unknown): string | null =>
  v.is(leaderViewSchema, view) ? (view.leader?.url ?? null) : null;
