/** Keeps what the nodes of a simulated run record, to show it on the live page afterwards. */

import { getConfiguration, type Raft } from "../../../src/raft/index.ts";
import type { Recorder } from "../../../src/server/monitoring/recorder.ts";
import { getRecording } from "../../../src/server/monitoring/reports.ts";
import type { Recording } from "../../../src/transport/protocol/recording.ts";
import type { Replay } from "./replay-page.ts";

export class RecordedRun {
  readonly #processes: { readonly recorder: Recorder; readonly raft: Raft }[] = [];

  /** Keeps the recorder of each node that starts. Pass it as `SimulationOptions.onNodeStart`. */
  readonly onNodeStart = (recorder: Recorder, raft: Raft): void => void this.#processes.push({ recorder, raft });

  getReplay(cluster: string): Replay {
    const replay = new Map<string, Recording[]>();
    const peers = { isLinked: () => true };
    for (const { recorder, raft } of this.#processes) {
      const recordings = replay.get(raft.config.id) ?? [];
      replay.set(raft.config.id, recordings);
      const { members } = getConfiguration(raft);
      for (let recording: Recording | undefined; recording?.hasMore !== false;) {
        const after = recording?.next ?? 0;
        recording = JSON.parse(getRecording({ cluster, raft, peers, recorder }, members, after)) as Recording;
        recordings.push(recording);
      }
    }
    return replay;
  }
}
