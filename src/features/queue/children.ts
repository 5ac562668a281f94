/** The outcomes that parents keep of their children. They last until the parent is completed, or is no longer kept. */

import { sizeOf } from "../../machine/size.ts";
import type { Row, Table } from "../../machine/typed/tables.ts";
import type { ChildLink, ChildOutcome, Children } from "./records.ts";

type Outcomes = Table<ChildOutcome & Row>;

/** `Children` without its parts, and the entry of an outcome in its table. */
const CHILDREN_BYTES = 100;
const ENTRY_BYTES = 56;

const idOf = ({ key }: Children, index: number): string => `${key} ${index}`;
const sizeOfOutcome = (row: ChildOutcome | undefined): number => (row === undefined ? 0 : ENTRY_BYTES + sizeOf(row));

export function newChildren(key: number, jobs: readonly ChildLink[], delayMs: number): Children {
  return { key, jobs, pending: jobs.length, failed: 0, delayMs, bytes: CHILDREN_BYTES + sizeOf(jobs) };
}

/** @param queue that of the parent */
export const outcomeOf = (
  table: Outcomes,
  queue: string,
  children: Children,
  index: number,
): ChildOutcome | undefined => table.get(queue, idOf(children, index));

/** Sets the outcome of a child, or deletes it. Returns the new `children` of the parent. */
export function setOutcome(
  table: Outcomes,
  queue: string,
  children: Children,
  index: number,
  outcome: ChildOutcome | undefined,
): Children {
  const id = idOf(children, index);
  const [before, after] = [table.get(queue, id), outcome && { id, ...outcome }];
  if (after === undefined) table.delete(queue, id);
  else table.put(queue, after);
  const failuresOf = (row: ChildOutcome | undefined): number =>
    Number(row?.state === "failed" && children.jobs[index]?.isOptional === false);
  return {
    ...children,
    pending: children.pending + Number(after === undefined) - Number(before === undefined),
    failed: children.failed + failuresOf(after) - failuresOf(before),
    bytes: children.bytes + sizeOfOutcome(after) - sizeOfOutcome(before),
  };
}

/** Deletes all outcomes of a parent. Returns its new `children`, which only name the jobs. */
export function dropOutcomes(table: Outcomes, queue: string, children: Children): Children {
  for (const index of children.jobs.keys()) table.delete(queue, idOf(children, index));
  return { ...newChildren(children.key, children.jobs, 0), pending: 0 };
}
