/** The parts of the shared suite: a feature has tests, which run with a store of each backend. */

import * as assert from "uvu/assert";
import { hasCode } from "../../src/base/errors.ts";
import type { Client, FixedHostsOptions } from "../../src/index.ts";
import type { Suite } from "../support/suite.ts";

export type Clients = readonly [Client, Client, Client];

/** The options of all processes of a store. */
export interface Setup extends Pick<FixedHostsOptions, "machine" | "actors"> {
  /** The secret of the cluster, which all three clients have. */
  readonly secret?: string;
  /** The path of a backup, from which the store starts. */
  readonly restore?: string;
}

/** A store that no other test uses. */
export interface Store extends AsyncDisposable {
  readonly clients: Clients;
  /** False if a write fails with `UNKNOWN_OUTCOME` when the leader ends before it responds. */
  readonly repeatsWrites: boolean;
  /** Ends the leader's process, which has none of the three clients. A test may call this once. */
  killLeader(): Promise<void>;
}

/** @param hasFailover false if the test does not call `killLeader`, so that one node is enough */
export type OpenStore = (setup: Setup, hasFailover?: boolean) => Promise<Store>;

export type Body = (clients: Clients, store: Store, open: OpenStore) => Promise<void>;

interface TestOptions {
  readonly setup?: Setup;
  /** True if the test uses sockets or files of its own, so that it can't run in virtual time. */
  readonly isReal?: boolean;
}

export interface Feature {
  /** The first cell of its row in the table, as Markdown. Links start in src/features. */
  readonly title: string;
  /** Runs in place of the tests with a backend that lacks the feature. */
  readonly ifMissing?: Body;
  addTests(test: (name: string, body: Body, options?: TestOptions) => void): void;
}

/** Returns a test that each of the functions fails with `NOT_SUPPORTED`, without waiting for anything. */
export const notSupported =
  (...uses: readonly ((client: Client) => unknown)[]): Body =>
  async ([client]) => {
    for (const use of uses) {
      const outcome = (async () => use(client))().then(
        () => "succeeds",
        (error: { readonly code?: string }) => error.code ?? String(error),
      );
      const nextTurn = new Promise((resolve) => setImmediate(resolve, "waits"));
      assert.is(await Promise.race([outcome, nextTurn]), "NOT_SUPPORTED", String(use));
    }
  };

/**
 * Makes ten calls with each client, and ends the leader while they run. Returns the results, and the number of calls
 * whose outcome is unknown. That is 0 if the store repeats writes.
 */
export async function callDuringFailover<T>(
  { clients, killLeader, repeatsWrites }: Store,
  call: (client: Client) => Promise<T>,
): Promise<{ readonly results: T[]; readonly unknown: number }> {
  const results: T[] = [];
  let unknown = 0;
  const all = clients.map(async (client, i) => {
    for (let n = 0; n < 10; n++) {
      try {
        results.push(await call(client));
      } catch (error) {
        if (repeatsWrites || !hasCode(error, "UNKNOWN_OUTCOME")) throw error;
        unknown++;
      }
      if (i === 0 && n === 3) await killLeader();
    }
  });
  await Promise.all(all);
  return { results, unknown };
}

interface SharedTests {
  readonly features: readonly Feature[];
  /** The features that the backend does not have. */
  readonly lacks?: readonly Feature[];
}

const withoutLinks = (markdown: string): string => markdown.replace(/\[([^\]]+)\]\([^)]+\)/g, "$1");

/** Adds the tests of the features. @param add gets whether the test needs real time */
export function addSharedTests(
  { features, lacks = [] }: SharedTests,
  add: (isReal: boolean) => Suite["slow"],
  open: OpenStore,
): void {
  for (const feature of features) {
    const test = (name: string, body: Body, { setup = {}, isReal = false }: TestOptions = {}): void =>
      add(isReal)(`${withoutLinks(feature.title)}: ${name}`, async () => {
        // A body that takes only the clients has no `killLeader`.
        await using store = await open(setup, body.length > 1);
        await body(store.clients, store, open);
      });
    if (!lacks.includes(feature)) feature.addTests(test);
    else if (feature.ifMissing !== undefined) test("this backend does not have the feature", feature.ifMissing);
    else throw new Error(`${feature.title} needs ifMissing, because a backend lacks it`);
  }
}
