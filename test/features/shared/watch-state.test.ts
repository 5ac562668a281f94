/** Watches with an initial state. */

import * as assert from "uvu/assert";
import { standardClock, standardRandom } from "../../../src/base/async/clock.ts";
import type { ClientEnvironment } from "../../../src/base/environment.ts";
import { ConclaveError } from "../../../src/base/errors.ts";
import { closableIterator } from "../../../src/client/closable-iterator.ts";
import { type EntryPage, type StateUpdate, watchState } from "../../../src/features/shared/watch-state.ts";
import { suite } from "../../support/suite.ts";

const test = suite("features: watch state");

type Entry = { readonly key: string; readonly at: number };
type Emission = { readonly revision: number; readonly change: Entry };

// Only the clock is used.
const environment = { clock: standardClock, random: standardRandom } as ClientEnvironment;

const emission = (revision: number, key: string): Emission => ({ revision, change: { key, at: revision } });

/**
 * Watches until the end, and returns the updates and the error code.
 *
 * @param pages the results of the requests for pages
 * @param streams the results of the requests for changes: some changes, and then an error
 * @returns also `requests`: the key after which a page was requested, or the revision from which changes were
 */
async function watchAll(
  pages: readonly (EntryPage<Entry> | ConclaveError)[],
  streams: readonly { readonly changes: readonly Emission[]; readonly end: ConclaveError }[],
) {
  const updates: StateUpdate<Entry, Entry>[] = [];
  const requests: (string | number)[] = [];
  const [remainingPages, remainingStreams] = [[...pages], [...streams]];
  const watch = watchState<Entry, Entry>({
    environment,
    signal: undefined,
    page: async (after) => {
      requests.push(after);
      const page = remainingPages.shift();
      if (page === undefined || page instanceof ConclaveError) throw page;
      return page;
    },
    changes: async function* (fromRevision) {
      requests.push(fromRevision);
      const stream = remainingStreams.shift();
      yield* stream?.changes ?? [];
      throw stream?.end;
    },
  });
  let end: unknown = null;
  try {
    for await (const update of watch) updates.push(update);
  } catch (error) {
    end = error;
  }
  return { updates, requests, code: (end as { code?: string } | null)?.code };
}

const error = (code: "COMPACTED" | "CLOSED" | "TIMEOUT"): ConclaveError => new ConclaveError(code, code);

test("a watch yields the current entries, and then every later change", async () => {
  const entries = [{ key: "a", at: 5 }];
  const changes = [emission(8, "b"), emission(9, "a")];
  const { updates, requests, code } = await watchAll(
    [{ entries, more: false, revision: 7 }],
    [{ changes, end: error("CLOSED") }],
  );
  assert.equal(updates, [
    { type: "current", entries },
    { type: "changed", change: { key: "b", at: 8 } },
    { type: "changed", change: { key: "a", at: 9 } },
  ]);
  assert.equal(requests, ["", 8]);
  assert.is(code, "CLOSED");
});

test("changes that a page already includes are not reported again", async () => {
  const pages = [
    { entries: [{ key: "a", at: 1 }], more: true, revision: 3 },
    { entries: [{ key: "m", at: 5 }], more: true, revision: 5 },
    { entries: [{ key: "z", at: 8 }], more: false, revision: 8 },
  ];
  const changes = [emission(4, "a"), emission(5, "m"), emission(6, "b"), emission(7, "z"), emission(9, "z")];
  const { updates, requests } = await watchAll(pages, [{ changes, end: error("CLOSED") }]);
  assert.equal(
    updates.map((update) => (update.type === "current" ? update.entries.length : update.change.at)),
    [3, 4, 6, 9],
  );
  assert.equal(requests, ["", "a", "m", 4]);
});

test("a watch retries after a timeout, and yields the current entries again if changes were missed", async () => {
  const page = (revision: number): EntryPage<Entry> => ({ entries: [], more: false, revision });
  const { updates, requests, code } = await watchAll(
    [error("TIMEOUT"), page(1), error("TIMEOUT"), page(50), error("CLOSED")],
    [
      { changes: [emission(2, "a")], end: error("COMPACTED") },
      { changes: [], end: error("COMPACTED") },
    ],
  );
  assert.equal(
    updates.map(({ type }) => type),
    ["current", "changed", "current"],
  );
  assert.equal(requests, ["", "", 2, "", "", 51, ""]);
  assert.is(code, "CLOSED");
});

test("a closable iterator can be ended or aborted while it waits for the next value", async () => {
  const controller = new AbortController();
  const wait = (ended: AbortSignal): Promise<never> =>
    new Promise((_, reject) => ended.addEventListener("abort", () => reject(ended.reason)));
  const waiting = () =>
    closableIterator(controller.signal, async function* (ended): AsyncGenerator<number, void, undefined> {
      yield 1;
      yield await wait(ended);
    });
  const returned = waiting();
  assert.is((await returned.next()).value, 1);
  const next = returned.next();
  await returned.return?.();
  assert.is((await next).done, true);
  const aborted = waiting();
  await aborted.next();
  const failing = aborted.next().catch((reason: unknown) => reason);
  controller.abort(error("CLOSED"));
  assert.is(((await failing) as ConclaveError).code, "CLOSED");
});

test("a page can have 200,000 entries", async () => {
  const entries = Array.from({ length: 200_000 }, (_, i) => ({ key: `k${i}`, at: 1 }));
  const { updates } = await watchAll([{ entries, more: false, revision: 1 }], []);
  assert.is(updates[0]?.type === "current" && updates[0].entries.length, entries.length);
});

test.run();
