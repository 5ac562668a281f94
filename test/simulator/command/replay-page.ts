/** Serves the live page on this host for a finished run, such as a simulation, from the recordings of its nodes. */

import type { HttpHandler } from "../../../src/base/environment.ts";
import { json, type LocalServer, servePage } from "../../../src/tools/cli/page/local-server.ts";
import type { Recording } from "../../../src/transport/protocol/recording.ts";

/** The recordings of each node by its id: one or more for each of its processes, oldest first. */
export type Replay = ReadonlyMap<string, readonly Omit<Recording, "next" | "hasMore" | "endMs">[]>;

/** Serves the page until it is closed. */
export const serveReplay = (replay: Replay): Promise<LocalServer> =>
  servePage(0, { "/ui/recording": { respond: recordingsOf(replay) } });

function recordingsOf(complete: Replay): HttpHandler["respond"] {
  // Drops empty recordings, which the page would take for a node that has recorded nothing since its start.
  const replay = new Map([...complete].map(([id, all]) => [id, all.filter(({ records }) => records.length > 0)]));
  const all = [...replay.values()].flat();
  const endMs = Math.max(...all.flatMap(({ records }) => records.at(-1)?.atMs ?? []));
  const members = [...new Map(all.flatMap((one) => one.members.map((member) => [member.id, member]))).values()];
  const [first = ""] = replay.keys();
  return ({ query }) => {
    const recordings = replay.get(query.get("node") ?? first) ?? [];
    const position = Number(query.get("after"));
    const recording = recordings[position];
    if (recording === undefined) return { status: 404, body: "There is no such recording.\n" };
    const next = position + 1;
    return json({ ...recording, members, next, hasMore: next < recordings.length, endMs });
  };
}
