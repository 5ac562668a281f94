/** `npm run screenshots`: takes the pictures of the guides, from a simulated cluster, so that they show the same every time. */

import * as path from "node:path";
import { chromium } from "playwright-core";
import { serveReplay } from "../../src/tools/cli/replay-page.ts";
import { RecordedRun } from "../../src/tools/cli/simulate/recorded-run.ts";
import { simulate } from "../../src/tools/simulation/index.ts";

const FILE = path.join(import.meta.dirname, "..", "..", "src", "server", "ui", "election.png");
const SIZE = { width: 1280, height: 800 };

const run = new RecordedRun();
await simulate({ seed: 32, nodes: 5, profile: "faulty", events: 9_000, onNodeStart: run.onNodeStart });
const replay = run.getReplay("demo");
const elections = [...replay.values()].flatMap((recordings) =>
  recordings.flatMap(({ records }) =>
    records.filter((record) => record.type === "event" && record.event.type === "leader-elected"),
  ),
);
/** Shortly before the second leader has its last vote. */
const atMs = (elections.sort((a, b) => a.atMs - b.atMs)[1]?.atMs ?? 0) - 1;

const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--disable-dev-shm-usage"] });
const page = await browser.newPage({ viewport: SIZE, timezoneId: "UTC" });
const { url } = await serveReplay(replay);
await page.goto(`${url}#cluster@${atMs}`);
await page.getByText(/^At the end:/).waitFor();
await page.screenshot({ path: FILE });
await browser.close();
console.log(FILE);
process.exit(0);
