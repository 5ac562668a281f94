/** `npm run screenshots [election | chat | tutorial | overview]`: takes the pictures of the guides. */

import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout } from "node:timers/promises";
import { stripVTControlCharacters } from "node:util";
import { chromium, type Page } from "playwright-core";
import { join } from "../../src/index.ts";
import { realEnvironment } from "../../src/os/real-environment.ts";
import { serveLivePage } from "../../src/tools/cli/page/server.ts";
import { command, Running } from "../../test/end-to-end/cluster.ts";
import { closeTerminals } from "../../test/end-to-end/terminal.ts";
import { followTutorial } from "../../test/end-to-end/tutorial.ts";
import { readLines, signUp, submit } from "../../test/examples/chat-page.ts";
import { build, removeAll } from "../../test/package/packed.ts";
import { RecordedRun } from "../../test/simulator/command/recorded-run.ts";
import { serveReplay } from "../../test/simulator/command/replay-page.ts";
import { simulate } from "../../test/simulator/simulate.ts";
import { freePorts } from "../bench/ports.ts";
import { encodePalettePng } from "./palette-png.ts";

const FOLDER = path.join(import.meta.dirname, "..", "..", "src", "guides", "images");
const SIZE = { width: 1280, height: 860 };
const CHAT_SIZE = { width: 1120, height: 560 };
const TUTORIAL_SIZE = { width: 1280, height: 634 };
const OVERVIEW_SIZE = { width: 1280, height: 750 };
const OVERVIEW_SECONDS = 265;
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

/** Saves the top of the page. The browser decodes its own screenshot, because Node can't read a PNG. */
async function save(page: Page, file: string, size: { width: number; height: number }): Promise<void> {
  const png = await page.screenshot({ clip: { x: 0, y: 0, ...size } });
  const rgba = await page.evaluate<string>(`(async () => {
    const image = await createImageBitmap(new Blob([Uint8Array.fromBase64("${png.toString("base64")}")]));
    const context = new OffscreenCanvas(image.width, image.height).getContext("2d");
    context.drawImage(image, 0, 0);
    return new Uint8Array(context.getImageData(0, 0, image.width, image.height).data.buffer).toBase64();
  })()`);
  writeFileSync(path.join(FOLDER, file), encodePalettePng(Buffer.from(rgba, "base64"), size.width));
  console.log(file);
}

/** The first picture of the front page shows a simulated cluster. */
async function takeElection(): Promise<void> {
  const { replay, atMs } = await findElection();
  const page = await browser.newPage({ viewport: SIZE, timezoneId: "UTC" });
  const { url } = await serveReplay(replay);
  await page.goto(`${url}#cluster@${atMs}`);
  await page.getByText(/^At the end:/).waitFor();
  await save(page, "election.png", SIZE);
}

/** The second picture of the front page shows the example chat. Install its font first: `apt-get install fonts-inter`. */
async function takeChat(): Promise<void> {
  const copy = path.dirname(await build());
  const [port] = await freePorts(1);
  const server = new Running(...command("scripts/examples/chat/server.mjs"), { PORT: String(port) }, copy);
  try {
    await server.text(/http:/);
    const enter = async (name: string) =>
      signUp(await browser.newPage({ viewport: CHAT_SIZE, timezoneId: "UTC" }), `http://127.0.0.1:${port}`, name);
    const [ann, bob, mei, omar] = await Promise.all([enter("ann"), enter("bob"), enter("mei"), enter("omar")]);
    const createRoom = async (page: Page, title: string, guests: readonly string[]): Promise<void> => {
      await submit(page, "create", title);
      await page.getByRole("heading", { name: title }).waitFor();
      for (const guest of guests) {
        await submit(page, "invite", guest);
        await page.locator("#invite input:placeholder-shown").waitFor();
      }
    };
    await createRoom(ann, "design", []);
    await createRoom(omar, "lunch", ["ann"]);
    await createRoom(mei, "release", ["ann", "bob", "omar"]);
    for (const page of [ann, bob, omar]) {
      await page.getByRole("button", { name: "Join release" }).click();
      await page.getByRole("heading", { name: "release" }).waitFor();
    }
    const lines = [
      [mei, "Version 2.4 is ready. Shall I deploy it now, or wait until the evening?"],
      [ann, "Now is fine. The servers restart one at a time, so we can keep talking."],
      [mei, "Done. All three servers run 2.4."],
      [omar, "Already? I was on the train, and my page has not even reloaded."],
      [bob, "I also pulled the plug of one server, to be sure. Every line is still here."],
      [ann, "Good. Then lunch is on Bob."],
    ] as const;
    for (const [i, [page, text]] of lines.entries()) {
      await submit(page, "say", text);
      await readLines(ann, i + 1);
    }
    await bob.fill("#say input", "Wait");
    await ann.getByText("bob is typing").waitFor();
    await save(ann, "chat.png", CHAT_SIZE);
  } finally {
    await server.kill("SIGKILL");
    removeAll();
  }
}

/** The pictures of the tutorial show the real demo. Copy the printed output into the tutorial, so that both agree. */
async function takeTutorial(): Promise<void> {
  const screen = await followTutorial(async (file, url) => {
    const page = await browser.newPage({ viewport: SIZE, timezoneId: "UTC" });
    await page.goto(url);
    await page.getByRole("heading", { level: 1, name: "It works, but" }).waitFor();
    if (file === "raft-vote.png") {
      await page.getByRole("button", { name: "Watch an election" }).click();
      await page.getByRole("button", { name: "Vote", exact: true }).click();
      await page.getByText("It votes for itself").waitFor();
    }
    await save(page, file, TUTORIAL_SIZE);
    await page.close();
  });
  console.log(stripVTControlCharacters(screen.replace(/[^\n]*\[J/g, "")));
}

/** The picture of the overview shows a real program. It runs for almost five minutes, which fills the charts. */
async function takeOverview(): Promise<void> {
  Object.assign(realEnvironment, { processName: "web-1, pid 4711, server.js" });
  const dataDir = mkdtempSync(path.join(os.tmpdir(), "conclave-"));
  const node = await join({ oneHost: true, dataDir, thread: false });
  const { client } = node;
  const mails = client.queue<boolean>("mails", { defaultJobOptions: { attempts: 1 } });
  const thumbnails = client.queue("thumbnails");
  const reports = client.queue("reports");
  const bounce = () => Promise.reject(new Error("The mail server returned 503 Service Unavailable"));
  mails.work(({ data: fails }) => fails && bounce(), { onError() {} });
  thumbnails.work(() => setTimeout(800 + 1_400 * Math.random()), { concurrency: 4 });
  reports.work(() => {});
  await reports.schedule("sales", null, { everyMs: 60_000 });
  const lock = await client.lock("invoices");
  const startMs = Date.now();
  for (let second = 0; second < OVERVIEW_SECONDS; second = (Date.now() - startMs) / 1_000) {
    const length = Math.round(3 + 2 * Math.sin(second / 25));
    await mails.pushBulk(Array.from({ length }, () => ({ data: second > 100 && Math.random() < 0.39 })));
    await thumbnails.pushBulk(Array.from({ length: second < 200 ? 1 + (length % 2) : 4 }, () => ({ data: null })));
    await setTimeout(1_000);
  }
  const urls = (await client.cluster.members()).map(({ url }) => url);
  const page = await browser.newPage({ viewport: SIZE, timezoneId: "UTC" });
  await page.goto((await serveLivePage({ client, urls, supervisor: null })).url);
  await page.getByRole("heading", { level: 1, name: "have failed" }).waitFor();
  await page.getByRole("link", { name: "invoices" }).waitFor();
  await save(page, "overview.png", OVERVIEW_SIZE);
  await lock.release();
  await node.close();
  rmSync(dataDir, { recursive: true });
}

const browser = await chromium.launch({ executablePath: "/usr/bin/chromium", args: ["--disable-dev-shm-usage"] });
const [, , only] = process.argv;
try {
  for (const [name, take] of Object.entries({
    election: takeElection,
    chat: takeChat,
    tutorial: takeTutorial,
    overview: takeOverview,
  })) {
    if (only === undefined || only === name) await take();
  }
} finally {
  await closeTerminals();
  await browser.close();
}
process.exit(0);
