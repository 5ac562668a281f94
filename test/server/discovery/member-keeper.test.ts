/** When the leader of replicas gives a vote to a learner. */

import * as assert from "uvu/assert";
import { createConfiguration, type Leader, logIndex } from "../../../src/raft/index.ts";
import { createProgress } from "../../../src/raft/state.ts";
import type { NodeContext } from "../../../src/server/context.ts";
import { MemberKeeper } from "../../../src/server/discovery/member-keeper.ts";
import type { Admission } from "../../../src/server/requests/admission.ts";
import { suite } from "../../support/suite.ts";
import { connect, createContext, lead } from "../context.ts";

const test = suite("replicas: member keeper");

/** The leader n1, with links to the others. */
function bench(...others: readonly string[]) {
  const context = createContext({ members: ["n1", ...others] });
  const { raft } = context;
  lead(raft);
  connect(context, ...others);
  const promoted: string[] = [];
  const keeper = new MemberKeeper(
    { ...context, discovery: {} as NodeContext["discovery"] },
    { canCommit: true, isDiskFull: () => false } as unknown as Admission,
    { isLeaving: false },
    {
      submit: (changes) => void promoted.push(...changes.flatMap((one) => (one.type === "give-vote" ? [one.id] : []))),
    },
    { canRunActive: () => true, isReplaying: () => false },
  );
  /** Commits a configuration in which the others have this role. */
  const commit = (role: "voter" | "learner"): void => {
    const { members } = createConfiguration(["n1", ...others].map((id) => ({ id, url: `ws://${id}:7000` })));
    raft.commitIndex = logIndex(raft.commitIndex + 1);
    const configuration = { members: members.map((one) => (one.id === "n1" ? one : { ...one, role })) };
    raft.configurations.push({ index: raft.commitIndex, configuration });
  };
  /** The others acknowledge all that is committed. */
  const respondAt = (nowMs: number): void => {
    raft.nowMs = nowMs;
    for (const id of others) {
      const progress = { ...createProgress(raft, id, logIndex(1)), matchIndex: raft.commitIndex, canKeepUp: true };
      (raft.role as Leader).followers.set(id, progress);
    }
    keeper.maintain();
  };
  return { keeper, promoted, commit, respondAt };
}

test("replicas that have lost their votes get them back only when they have responded since", () => {
  const { keeper, promoted, commit, respondAt } = bench("n2", "n3");
  commit("voter");
  respondAt(0);
  commit("learner");
  keeper.maintain();
  assert.equal(promoted, []);
  respondAt(1);
  assert.equal(promoted, ["n2", "n3"]);
});

test("a replica waits for the second vote again if it has had a vote in between", () => {
  const { promoted, commit, respondAt } = bench("n2");
  commit("learner");
  respondAt(0);
  commit("voter");
  respondAt(1);
  commit("learner");
  respondAt(15_000);
  assert.equal(promoted, []);
  respondAt(25_000);
  assert.equal(promoted, ["n2"]);
});

test.run();
