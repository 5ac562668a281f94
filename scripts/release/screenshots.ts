/** `npm run screenshots`: takes the pictures of the guides, from a simulated cluster, so that they show the same every time. */

import * as path from "node:path";
import { chromium } from "playwright-core";
import { serveReplay } from "../../src/tools/cli/replay-page.ts";
import { RecordedRun } from "../../src/tools/cli/simulate/recorded-run.ts";
import { simulate } from "../../src/tools/simulation/index.ts";

const FILE = path.join(import.meta.dirname, "..", "..", "src", "guides", "images", "election.png");
const SIZE = { width: 1280, height: 860 };
const NODES = 5;
const MAX_SEED = 500;

/** The simulator changes, so a fixed seed would soon show something else. */
async function findElection() {
  for (let seed = 1; seed <= MAX_SEED; seed++) {
    const run = new RecordedRun();
    const starts: string[] = [];
    const onNodeStart: typeof run.onNodeStart = (recorder, raft) => {
      starts.push(raft.config.id);
      run.onNodeStart(recorder, raft);
    };
    await simulate({ seed, nodes: NODES, profile: "faulty", faultKinds: ["crash"], events: 5_000, onNodeStart });
    const replay = run.getReplay("demo");
    const [first, second] = [...replay.values()]
      .flatMap((recordings) => recordings.flatMap(({ id, records }) => records.map((record) => ({ id, ...record }))))
      .filter((record) => record.type === "event" && record.event.type === "leader-elected")
      .sort((a, b) => a.atMs - b.atMs);
    const isCalm = starts[NODES] === first?.id && starts.length <= NODES + 2;
    // Shortly before the second leader has its last vote.
    if (isCalm && second !== undefined && second.id !== first?.id) return { replay, atMs: second.atMs - 1 };
  }
  throw new Error("No simulation began with a crash of the leader, and had at most one more.");
}

const { replay, atMs } = await findElection();
const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--disable-dev-shm-usage"] });
const page = await browser.newPage({ viewport: SIZE, timezoneId: "UTC" });
const { url } = await serveReplay(replay);
await page.goto(`${url}#cluster@${atMs}`);
await page.getByText(/^At the end:/).waitFor();
await page.screenshot({ path: FILE });
await browser.close();
console.log(FILE);
process.exit(0);
