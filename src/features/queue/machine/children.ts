/**
 * The children of all parents. Each child has a row with its link, and once it has finished, a row with its outcome.
 * The parent's own row has only counters, so adding or finishing a child costs the same in a flow of any size.
 * `garbage.ts` says how the rows are stored and deleted.
 */

import { payloadBytesOf } from "../../../base/codec/payload.ts";
import { emptyTree } from "../../../base/collections/tree.ts";
import type { CommandContext } from "../../../machine/typed/definition.ts";
import { type Row, sizeOfRow, type Table } from "../../../machine/typed/tables.ts";
import { type Child, type ChildLink, type ChildOutcome, type Children, isDependency, kindOfChild } from "../records.ts";
import { type Garbage, rowIdOf } from "./garbage.ts";

type Context = CommandContext<never>;

interface LinkRow extends Row, Omit<ChildLink, "id"> {
  readonly job: string;
}

interface OutcomeRow extends Row, ChildOutcome {
  readonly failsParent?: true;
}

/** The memory of a `Children` object. */
export const CHILDREN_BYTES = 160;
const NO_OUTCOMES = {
  pending: 0,
  completed: 0,
  failed: 0,
  aborts: 0,
  ignored: 0,
  outcomeBytes: 0,
  resultBytes: 0,
  payloadBytes: 0,
};

export function newChildren(key: number, delayMs: number): Children {
  return { key, delayMs, count: 0, dependencies: 0, levels: 0, linkBytes: 0, ...NO_OUTCOMES };
}

export class ChildTables {
  readonly links: Table<LinkRow>;
  readonly outcomes: Table<OutcomeRow>;
  readonly #garbage: Garbage;
  /** The ids of the outcomes that have made their parents fail. */
  readonly #failures = emptyTree<string, undefined>();

  constructor(garbage: Garbage) {
    this.#garbage = garbage;
    this.links = garbage.addTable<LinkRow>("links");
    this.outcomes = garbage.addTable<OutcomeRow>("outcomes", (before, after) => {
      if (before?.failsParent) this.#failures.delete(before.id);
      if (after?.failsParent) this.#failures.set(after.id, undefined);
    });
  }

  /** @param queue the queue of the parent, as in all methods */
  get(queue: string, key: number, index: number): Child {
    const { job, ...link } = this.links.get(queue, rowIdOf(key, index)) as LinkRow;
    return { ...link, id: job, outcome: this.outcomeOf(queue, key, index) };
  }

  /** Returns how a child has ended, or undefined if it has not. */
  outcomeOf(queue: string, key: number, index: number): ChildOutcome | undefined {
    return this.outcomes.get(queue, rowIdOf(key, index));
  }

  /** Returns one of the children that have made their parent fail. */
  findFailed(queue: string, key: number): Child | undefined {
    const [found, index] = this.#failures.nextHigherKey(`${key} `)?.split(" ") ?? [];
    return Number(found) === key ? this.get(queue, key, Number(index)) : undefined;
  }

  /**
   * Adds a pending child at the index `children.count`. Returns the new `children` of the parent.
   *
   * @param levels the number of levels below the child
   */
  add(queue: string, children: Children, link: ChildLink, levels: number): Children {
    const row = { ...link, id: rowIdOf(children.key, children.count), job: link.id };
    this.links.put(queue, row);
    return {
      ...children,
      count: children.count + 1,
      pending: children.pending + 1,
      dependencies: children.dependencies + Number(isDependency(link)),
      levels: Math.max(children.levels, levels + 1),
      linkBytes: children.linkBytes + sizeOfRow(row),
    };
  }

  /** Sets the outcome of a child, or deletes it. Returns the new `children` of the parent. */
  setOutcome(queue: string, children: Children, index: number, outcome: ChildOutcome | undefined): Children {
    const id = rowIdOf(children.key, index);
    const { onFailure } = this.links.get(queue, id) as LinkRow;
    const next = { ...children };
    const count = (row: OutcomeRow | undefined, sign: 1 | -1): void => {
      const kind = kindOfChild({ onFailure, outcome: row });
      if (kind !== "detached") next[kind] += sign;
      if (row === undefined) return;
      next.outcomeBytes += sign * sizeOfRow(row);
      next.resultBytes += sign * (row.result?.byteLength ?? 0);
      next.payloadBytes += sign * payloadBytesOf(row.result);
    };
    const failsParent = kindOfChild({ onFailure, outcome }) === "failed";
    count(this.outcomes.get(queue, id), -1);
    if (outcome === undefined) this.outcomes.delete(queue, id);
    else this.outcomes.put(queue, { id, ...outcome, ...(failsParent && { failsParent }) });
    count(this.outcomes.get(queue, id), 1);
    return next;
  }

  /** Discards the outcomes that a parent has stored. Returns its new `children`, which only list the jobs. */
  discardOutcomes(queue: string, children: Children, context: Context): Children {
    const { key, count, outcomeBytes: bytes, payloadBytes } = children;
    this.#garbage.add({ queue, table: "outcomes", key, count, bytes, payloadBytes }, context);
    return { ...children, ...NO_OUTCOMES };
  }

  /** Discards all rows of a parent that is deleted. */
  discard(queue: string, children: Children, context: Context): void {
    const { key, count, linkBytes: bytes } = this.discardOutcomes(queue, children, context);
    this.#garbage.add({ queue, table: "links", key, count, bytes, payloadBytes: 0 }, context);
  }
}
