/** A program that reports the time again and again while it is elected. */

import { connect } from "../../../src/client.ts";
import { sharedNowMs } from "../clock.ts";
import { fail, readSettings, report, serveCalls } from "./common.ts";

export interface ElectedWorkerSettings {
  readonly nodes: readonly string[];
}

const REPORT_INTERVAL_MS = 5;

serveCalls({});
const client = await connect({ nodes: readSettings<ElectedWorkerSettings>().nodes, timeoutMs: 60_000 }).catch(fail);
await client.runSingleton(
  "work",
  async ({ signal, fencingToken: token }) => {
    for (let type = "elected"; !signal.aborted; type = "working") {
      report(type, { token, atMs: sharedNowMs() });
      await new Promise((resolve) => setTimeout(resolve, REPORT_INTERVAL_MS));
    }
    report("stopped", { token, atMs: sharedNowMs() });
  },
  { ttlMs: 2_000 },
);
