/**
 * Several users call one actor, while the program keeps the quota of the actor's type nearly full. One save contains the
 * calls of several users, so a full quota or one revoked token rejects all of these calls together.
 */

import { decodeState } from "../../../../src/base/codec/value-codec.ts";
import { hasCode } from "../../../../src/base/errors.ts";
import { DEFAULT_LIMITS } from "../../../../src/base/limits.ts";
import { readSavedState } from "../../../../src/features/actors/executor/saved-state.ts";
import { actors } from "../../../../src/features/actors/machine/machine.ts";
import { defineOpenActor } from "../../../support/open-actors.ts";
import type { Worker } from "../../workload.ts";
import { type CreateFeatureWorkload, isExpected } from "./feature.ts";
import { createSingleExecutor } from "./single-executor.ts";
import { connectBrowser } from "./tokens.ts";

const QUOTA_BYTES = 200 * 1024;
const PADDING_BYTES = 3_000;
const FILLED_BATCH = 8;
const SHARED = "shared";
const SUBJECTS = ["ann", "bob", "eve"];
const CALLS_PER_USER = 4;
const OPTIONS = { timeoutMs: 3_000 };

const room = defineOpenActor({
  name: "room",
  state: () => ({ calls: [] as number[], padding: "" }),
  methods: {
    add: ({ state }, call: number) => state.calls.push(call) - 1,
    pad({ state }, bytes: number): void {
      state.padding = "x".repeat(bytes);
    },
  },
});

export const createFullActorWorkload: CreateFeatureWorkload = ({ report, count }) => {
  const ensureExecutor = createSingleExecutor(room);
  /** For each call with a known outcome, its position in the state; -1 if the call has failed. */
  const positions = new Map<number, number>();
  const filled: string[] = [];
  let created = 0;

  const handleError = (error: unknown): void => {
    if (hasCode(error, "QUOTA_EXCEEDED")) count("quotaRejections");
    else if (!isExpected(error)) throw error;
  };

  const fill = async ({ client }: Worker): Promise<void> => {
    const id = `${++created}`;
    await client.actor(room, id, OPTIONS).pad(PADDING_BYTES);
    filled.push(id);
  };

  const visit = async (worker: Worker, subject: string): Promise<void> => {
    const id = `visitor ${++created}`;
    const user = connectBrowser(worker, { id, subject, allow: { actors: [`room/${SHARED}`] } });
    const isRevoked = worker.prng.chance(0.2);
    const add = async (): Promise<void> => {
      const call = ++created;
      try {
        positions.set(call, await user.actor<typeof room>("room", SHARED, OPTIONS).add(call));
      } catch (error) {
        if (!hasCode(error, "UNKNOWN_OUTCOME")) positions.set(call, -1);
        if (!isRevoked || !hasCode(error, "SECRET_EXPIRED")) handleError(error);
      }
    };
    await add();
    const calls = Array.from({ length: CALLS_PER_USER }, add);
    await Promise.all([...calls, isRevoked && worker.client.cluster.revokeSecret(id).catch(handleError)]);
    await user.close();
  };

  return {
    needsSecrets: true,
    // A save of many calls does not fit into the simulator's tiny messages, which no real configuration allows.
    limits: { maxMessageBytes: DEFAULT_LIMITS.maxMessageBytes },
    quotaOf: () => QUOTA_BYTES,
    work: async (worker) => {
      ensureExecutor(worker);
      const choice = worker.prng.next();
      if (choice < 0.4) await Promise.all(SUBJECTS.map((subject) => visit(worker, subject)));
      else if (choice < 0.7)
        await Promise.all(Array.from({ length: FILLED_BATCH }, () => fill(worker).catch(handleError)));
      else
        await worker.client
          .actor(room, filled.pop() ?? SHARED, OPTIONS)
          .pad(0)
          .catch(handleError);
    },
    finish: async ({ client }) => {
      // Reads the saved state, because a repeated call of the actor can time out while the quota is full.
      const name = `room/${SHARED}`;
      const { actor } = await client.machine(actors).load({ name });
      const { calls } =
        actor === null ? room.state() : (decodeState(readSavedState(room, name, actor).bytes) as { calls: number[] });
      if (new Set(calls).size < calls.length) report("actors-exact", `a call has taken effect twice: ${calls}`);
      for (const [call, position] of positions) {
        const found = calls.indexOf(call);
        if (found !== position) report("actors-exact", `the call ${call} is at position ${found}, not ${position}`);
      }
    },
  };
};
