/**
 * The results and errors that a parent stores of its finished children, called their outcomes. Outcomes are deleted when
 * the parent is deleted. They are already deleted when it completes, unless it has dependencies.
 */

import { sizeOf } from "../../../machine/size.ts";
import type { Row, Table } from "../../../machine/typed/tables.ts";
import { payloadBytesOf } from "../../../platform/codec/payload.ts";
import type { ChildLink, ChildOutcome, Children } from "../records.ts";

type Outcomes = Table<ChildOutcome & Row>;

/** Memory estimates: a `Children` object without its list of jobs, and the table entry of one outcome. */
const CHILDREN_BYTES = 100;
const ENTRY_BYTES = 56;

const idOf = ({ key }: Children, index: number): string => `${key} ${index}`;
const sizeOfOutcome = (row: ChildOutcome | undefined): number => (row === undefined ? 0 : ENTRY_BYTES + sizeOf(row));

export function newChildren(key: number, jobs: readonly ChildLink[], delayMs: number): Children {
  return {
    key,
    jobs,
    pending: jobs.length,
    failed: 0,
    delayMs,
    bytes: CHILDREN_BYTES + sizeOf(jobs),
    resultBytes: 0,
    payloadBytes: 0,
  };
}

/** Returns the children of a job with more children, none of which has finished. */
export const withMoreChildren = (children: Children, jobs: readonly ChildLink[]): Children => ({
  ...children,
  jobs: children.jobs.concat(jobs),
  pending: children.pending + jobs.length,
  bytes: children.bytes + sizeOf(jobs),
});

/** Returns how the child at an index has ended, or undefined if it has not. @param queue the queue of the parent */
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
  const abortsOf = (row: ChildOutcome | undefined): number =>
    Number(row?.state === "failed" && !row.isDetached && children.jobs[index]?.onFailure === "abort");
  const aborts = abortsOf(after) - abortsOf(before);
  return {
    ...children,
    ...(aborts !== 0 && { aborts: (children.aborts ?? 0) + aborts }),
    pending: children.pending + Number(after === undefined) - Number(before === undefined),
    failed: children.failed + failuresOf(after) - failuresOf(before),
    bytes: children.bytes + sizeOfOutcome(after) - sizeOfOutcome(before),
    resultBytes: children.resultBytes + (after?.result?.byteLength ?? 0) - (before?.result?.byteLength ?? 0),
    payloadBytes: children.payloadBytes + payloadBytesOf(after?.result) - payloadBytesOf(before?.result),
  };
}

/** Deletes all outcomes that a parent has stored. Returns the parent's new `children`, which only list the jobs. */
export function dropOutcomes(table: Outcomes, queue: string, children: Children): Children {
  for (const index of children.jobs.keys()) table.delete(queue, idOf(children, index));
  return { ...newChildren(children.key, children.jobs, 0), pending: 0 };
}
