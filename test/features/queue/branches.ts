/** Workflows with parallel branches whose steps share a name. The tests of releases also run them with earlier packages. */

import type { Job } from "../../../src/index.ts";

/**
 * Returns a function that runs the branches, waits for the message "go", and returns the number of the branch that has
 * computed each result.
 *
 * @param code has a word for each branch, with a character for each thing that the branch does before its step. "P" is an
 * awaited guard, and "p" a guard without `await`. "m" awaits a microtask, "l" `job.log`, and "u" `job.updateData`. "s"
 * awaits a step that all branches share, and "-" is nothing. The characters before ":" come before all branches
 */
export const withBranches = (code: string) => (job: Job<unknown>) => {
  const [branches = "", common = ""] = code.split(": ").reverse();
  let shared: Promise<void> | undefined;
  async function follow(actions: string, next: () => Promise<unknown>): Promise<unknown> {
    for (const action of actions) {
      if (action === "P") await job.patched("change");
      else if (action === "p") job.patched("change");
      else if (action === "m") await null;
      else if (action === "l") await job.log("line");
      else if (action === "u") await job.updateData("updated");
      else if (action === "s") {
        shared ??= job.step("shared", () => {});
        await shared;
      }
    }
    return next();
  }
  return follow(common, async () => {
    const labels = branches.split(" ").map((actions, i) => follow(actions, () => job.step("label", () => i)));
    return Promise.all(labels).finally(() => job.receive("go"));
  });
};
