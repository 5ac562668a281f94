/** The latest runs of scheduled jobs on etcd: a key for each job, which the client changes by compare-and-swap. */

import type { StoredEntry } from "../../features/key-value/plan.ts";
import { prefixOf } from "../../features/key-value/spaces.ts";
import type { RunBackend } from "../../features/schedule/backend.ts";
import type { LastRun } from "../../features/schedule/last-runs.ts";
import { claimRun, finishRun } from "../../features/schedule/machine.ts";
import { firstNameOf } from "../../features/shared/checks.ts";
import type { EtcdKeyValue, Plan } from "./key-value.ts";

const decodeRun = ({ value }: Pick<StoredEntry, "value">): LastRun => JSON.parse(String(value));

export function etcdRuns(store: EtcdKeyValue): RunBackend {
  async function change<Result>(
    name: string,
    rule: (job: LastRun | undefined, nowMs: number) => { readonly result: Result; readonly next?: LastRun },
  ): Promise<Result> {
    const key = prefixOf(name);
    const plan: Plan<Result> = ({ entries, nowMs }) => {
      const entry = entries.get(key);
      const { result, next } = rule(entry && decodeRun(entry), nowMs);
      return { result, writes: next === undefined ? [] : [{ key, value: JSON.stringify(next) }] };
    };
    return (await store.modify([key], plan, {})).result;
  }

  return {
    claim: (request) => change(request.name, (job, nowMs) => claimRun(job, request, nowMs)),
    finish: ({ name, timeMs }) => change(name, (job) => ({ result: undefined, next: finishRun(job, timeMs) })),
    async list(after) {
      const { entries, more } = await store.list("", { after: after && prefixOf(after), limit: 1_000 });
      return {
        items: entries.map((entry) => ({ name: firstNameOf(entry.key), doneMs: decodeRun(entry).doneMs })),
        more,
      };
    },
  };
}
