/**
 * Workflows with guards continue in the current package after release 0.1.0 has started them, and the other way round.
 * A current client also sends a node of that release only what it can read.
 */

// @slow @node-only @other-packages @long

import { mkdtempSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../scripts/bench/ports.ts";
import { removeAll, run } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { projectOf, RELEASES } from "./packages.ts";

const test = suite("releases: workflows");
test.after(removeAll);

const [FIRST] = RELEASES;
const moduleUrl = new URL("../features/queue/branches.ts", import.meta.url);
const NEEDS_AWAIT = "Keep that guard with its `await`";
const MIGHT_SWAP = "might swap their results";

/** The code in 0.1.0, the code after the upgrade, and the reason why the job is blocked until the first code is back. */
const UPGRADES: readonly (readonly [before: string, after: string, reason?: string])[] = [
  ["- -", "p -"],
  ["- -", "P P"],
  ["- -", "P -", MIGHT_SWAP],
  ["P -", "P -"],
  ["P m", "P m"],
  ["P mmm", "P mmm"],
  ["P l", "P l"],
  ["l P", "l P"],
  ["Pl l", "Pl l"],
  ["Ps s", "Ps s"],
  ["P: - -", "P: - -"],
  ["P: -", "p: -"],
  ["u: - -", "u: - -"],
  ["P -", "p -", NEEDS_AWAIT],
  ["P -", "- -", NEEDS_AWAIT],
];

/** These store marks, which 0.1.0 has to skip. */
const ROLLBACKS = ["u: P P", "P -"];

test.slow(
  "each branch of a workflow keeps its own result through an upgrade and a rollback",
  async () => {
    const dataDir = mkdtempSync(path.join(await projectOf(), "data-"));
    async function work(commit: string | undefined, jobs: [id: string, code: string][], isContinued: boolean) {
      const settings = JSON.stringify({ dataDir, moduleUrl, codes: Object.fromEntries(jobs), isContinued });
      return JSON.parse(await run(process.execPath, ["workflows.mjs", settings], await projectOf(commit))) as unknown[];
    }
    const ownResults = (code: string) => [...(code.split(": ").at(-1) as string).split(" ").keys()];
    const before = UPGRADES.map(([code, after]): [string, string] => [`${code} to ${after}`, code]);
    assert.equal(new Set(await work(FIRST, before, false)), new Set(["waits"]));

    const after = UPGRADES.map(([code, after]): [string, string] => [`${code} to ${after}`, after]);
    const ends = await work(undefined, after, true);
    for (const [i, [code, after, reason]] of UPGRADES.entries()) {
      if (reason === undefined) assert.equal(ends[i], ownResults(code), `"${code}" completes as "${after}"`);
      else assert.match(String(ends[i]), reason);
    }
    const blocked = before.filter((_, i) => typeof ends[i] === "string");
    assert.equal(
      await work(undefined, blocked, true),
      blocked.map(([, code]) => ownResults(code)),
    );

    const started = ROLLBACKS.map((code): [string, string] => [code, code]);
    assert.equal(new Set(await work(undefined, started, false)), new Set(["waits"]));
    assert.equal(await work(FIRST, started, true), ROLLBACKS.map(ownResults));
  },
  { timeoutMs: 400_000 },
);

test.slow("a node of 0.1.0 gets a delay in place of a time of day, and no Temporal, order key or purge", async () => {
  const [project, otherProject, [port]] = [await projectOf(FIRST), await projectOf(), await freePorts(1)];
  const settings = JSON.stringify({ dataDir: mkdtempSync(path.join(project, "data-")), port, otherProject });
  const outcomes = JSON.parse(await run(process.execPath, ["versions.mjs", settings], project));
  const tenants = { push: "NOT_SUPPORTED", purge: "MACHINE_INACTIVE", waiting: 1, schedules: ["b"] };
  assert.equal(outcomes, { state: "delayed", isOnTime: true, put: "NOT_SUPPORTED", stored: null, tenants });
});

test.run();
