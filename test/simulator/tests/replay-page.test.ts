// @slow @deno-in-full @bun-in-full

import { request } from "node:http";
import * as process from "node:process";
import * as assert from "uvu/assert";
import { createSecret } from "../../../src/security/secret.ts";
import type { Recording } from "../../../src/transport/protocol/recording.ts";
import { recording, state } from "../../live-page/recordings.ts";
import { suite } from "../../support/suite.ts";
import { RecordedRun } from "../command/recorded-run.ts";
import { serveReplay } from "../command/replay-page.ts";
import { simulate } from "../simulate.ts";

const test = suite("cli: replays in the browser");

test("every process of a simulated node can be replayed, on one time axis", async () => {
  const run = new RecordedRun();
  const { virtualMs } = await simulate({ seed: 32, profile: "faulty", events: 9_000, onNodeStart: run.onNodeStart });
  const { url: page, close } = await serveReplay(run.getReplay("demo"));
  const read = async (url: string) => (await (await fetch(new URL(url, `${page}/`))).json()) as Recording;
  const { members, endMs } = await read("recording?after=0");
  assert.ok(members.length >= 3);
  const starts: number[] = [];
  for (const { id } of members) {
    let recording: Recording | undefined;
    do {
      recording = await read(`recording?node=${id}&after=${recording?.next ?? 0}`);
      assert.is(recording.id, id);
      starts.push(recording.startedMs);
      const last = recording.records.at(-1)?.atMs ?? 0;
      assert.ok(last <= (endMs ?? 0) && last >= (endMs ?? 0) - virtualMs);
    } while (recording.hasMore);
  }
  assert.ok(starts.length > members.length, "a node was restarted");
  await close();
});

test("a replay shows the other nodes if the first member was down", async () => {
  const { url, close } = await serveReplay(new Map([["n2", [recording("n2", [state(0)])]]]));
  const response = await (await fetch(`${url}/recording?after=0`)).text();
  await close();
  const { id, members }: Recording = JSON.parse(response);
  assert.equal([id, members[0]?.id], ["n2", "n1"]);
});

test("a node whose last recording has no records is not down in a replay", async () => {
  const { url, close } = await serveReplay(new Map([["n1", [recording("n1", [state(0)]), recording("n1", [])]]]));
  const response: Recording = JSON.parse(await (await fetch(`${url}/recording?after=0`)).text());
  await close();
  assert.equal([response.records.length, response.hasMore], [1, false]);
});

test("a web site that has the name of this computer cannot read a replay", async () => {
  const { url, close } = await serveReplay(new Map());
  const page = new URL(url);
  const statusWith = (host: string): Promise<number | undefined> =>
    new Promise(
      (resolve) => void request(page, { headers: { host } }, (got) => resolve(got.resume().statusCode)).end(),
    );
  assert.is(await statusWith("example.org"), 403);
  assert.is(await statusWith(page.host), 200);
  await close();
});

test("the address can't be guessed if the process has a secret, so that other users of the computer cannot use it", async () => {
  process.env["CONCLAVE_SECRET"] = createSecret();
  try {
    const { url, close } = await serveReplay(new Map());
    assert.is((await fetch(url)).status, 200);
    assert.is((await fetch(new URL("/ui", url))).status, 404);
    await close();
  } finally {
    delete process.env["CONCLAVE_SECRET"];
  }
});

test.run();
