/**
 * Finds out whether the states of the nodes of a test cluster differ, which means that its `StateMachine` has a bug.
 */

import { sleep } from "../../base/async/wait.ts";
import type { SnapshotPiece } from "../../base/codec/payload.ts";
import type { Clock } from "../../base/environment.ts";
import { ConclaveError } from "../../base/errors.ts";
import type { StateMachine } from "../../features/custom/state-machine.ts";
import { machineOf } from "../../features/machines.ts";
import { Digest, ReplicatedState } from "../../machine/index.ts";

/** The longest wait for followers to catch up. Without a majority, they never do. */
const MAX_WAIT_MS = 2_000;
const POLL_MS = 5;

const RULES =
  "apply() must depend only on the state and the command, and not on Math.random(), the time or I/O. " +
  "query() must not change the state, and snapshot() and restore() must cover all of the state.";

/**
 * Compares nodes that have applied the same entries, and checks that a snapshot restores the state.
 *
 * @param nodes the replicated state of each node, by its id
 * @throws ConclaveError `DIVERGED`; `MACHINE_FAILED` if `snapshot` or `restore` throws
 */
export async function compareStates(
  nodes: ReadonlyMap<string, ReplicatedState>,
  machine: () => StateMachine,
  clock: Clock,
): Promise<void> {
  const isBehind = (): boolean => new Set([...nodes.values()].map(({ appliedIndex }) => appliedIndex)).size > 1;
  for (const endMs = clock.nowMs() + MAX_WAIT_MS; isBehind() && clock.nowMs() < endMs;) await sleep(clock, POLL_MS);
  const states = [...nodes].map(([id, replicated]) => ({ id, ...readState(replicated) }));
  for (const { id, index, digest } of states) {
    const other = states.find((state) => state.index === index && state.digest !== digest);
    if (other !== undefined) throw diverged(`${id} and ${other.id} have different states after the same commands.`);
  }
  const [first] = states;
  if (first === undefined) return;
  const restored = new ReplicatedState(machineOf({ machine }));
  await restored.restore(first.index, toAsync(first.pieces));
  if (readState(restored).digest !== first.digest) {
    throw diverged(`After restore(), snapshot() returns other bytes than those that ${first.id} has saved.`);
  }
}

function readState(replicated: ReplicatedState): { index: number; pieces: SnapshotPiece[]; digest: string } {
  const snapshot = replicated.snapshot();
  const pieces = [...snapshot.pieces];
  const digest = new Digest();
  for (const piece of pieces) digest.add(piece);
  return { index: snapshot.index, pieces, digest: digest.value };
}

async function* toAsync(pieces: readonly SnapshotPiece[]): AsyncGenerator<SnapshotPiece> {
  yield* pieces;
}

export const diverged = (finding: string): ConclaveError =>
  new ConclaveError("DIVERGED", `The nodes' copies of the StateMachine differ. ${finding} ${RULES}`);
