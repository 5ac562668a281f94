/** A page on a slow link, behind a proxy that buffers without a limit. So the gateway's socket never looks full. */

import type { Worker } from "../../../workload.ts";
import type { FeatureContext } from "../../features/feature.ts";
import { ROOMS } from "../login.ts";
import type { WebServers } from "../servers.ts";
import type { Tab } from "../tab.ts";
import { type Room, type Rooms, typeOf } from "./rooms.ts";
import type { Views } from "./views.ts";

/** 256 kbit/s. No link of a tab is slower. */
const BYTES_PER_MS = 32;
const LINE_EVERY_MS = 500;
const LINES = 60;
/** The number of the line that has `largeBytes`. The page has loaded its data by then. */
const LARGE_LINE = 4;
const ROOM = ROOMS.at(-1) ?? "";
const PLANS = [
  // The link can't carry the broadcasts, so the page has to skip some.
  { loadBytes: 0, largeBytes: 0, lineBytes: 48_000, maxLagMs: 15_000, maxLoads: Infinity },
  // The link can carry the broadcasts that collect during a load or a broadcast of 12 s, so the page needs no gap.
  { loadBytes: 400_000, largeBytes: 0, lineBytes: 8_000, maxLagMs: 20_000, maxLoads: 1 },
  { loadBytes: 0, largeBytes: 400_000, lineBytes: 8_000, maxLagMs: 20_000, maxLoads: 1 },
];

/** Checks that the data of a new page stays within seconds of its room, and that the page loads only if that helps. */
export async function checkSlowBrowser(
  { network, nowMs, schedule, report }: FeatureContext,
  { client, prng }: Worker,
  tab: Tab,
  { servers, rooms, views }: { readonly servers: WebServers; readonly rooms: Rooms; readonly views: Views },
): Promise<void> {
  const { loadBytes, largeBytes, lineBytes, maxLagMs, maxLoads } = prng.pick(PLANS);
  // The clocks of processes are inaccurate, and would change the rate of the broadcasts.
  const sleep = (ms: number): Promise<void> => new Promise((resolve) => schedule(ms, resolve));
  for (const { worker } of servers.running) {
    network.slowDown(worker.process.name, tab.name, { bytesPerMs: BYTES_PER_MS });
    network.route(worker.process.name, tab.name).bufferBytes = Infinity;
  }
  await sleep(Math.max(0, rooms.downUntilMs - nowMs()));
  const { term } = servers;
  rooms.loadBytes.set(tab.login.current.subject, loadBytes);
  void views.subscribe(tab, ROOM, "query", new AbortController().signal);
  const room = client.actor<Room>(typeOf(ROOM), ROOM);
  const said: { readonly line: string; readonly atMs: number }[] = [];
  while (said.length < LINES) {
    await sleep(LINE_EVERY_MS);
    const line = `line ${said.length} for ${tab.name}`;
    await room.say(line, lineBytes + (said.length === LARGE_LINE ? largeBytes : 0));
    said.push({ line, atMs: nowMs() });
    // A broadcast to other users must cause no gap.
    if (said.length === LINES / 2) await room.say(`${line} to others`);
    const { data, loads = 0 } = views.find(tab) ?? {};
    const lagMs = nowMs() - (said.find((one) => !data?.lines.includes(one.line))?.atMs ?? nowMs());
    if (term !== servers.term) return;
    if (lagMs > maxLagMs || loads > maxLoads)
      return report(
        "pages-current",
        `the slow ${tab.name} is ${lagMs} ms behind its room, and has loaded ${loads} times`,
      );
  }
}
