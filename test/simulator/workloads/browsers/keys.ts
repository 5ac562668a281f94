/** The keys of the rooms, which the program writes, and which pages read and watch. */

import type { Worker } from "../../workload.ts";
import type { FeatureContext } from "../features/feature.ts";
import type { Tab } from "./tab.ts";

const KEYS = [..."xyz"];
const DELETE_SHARE = 0.25;

/** A value of a key, according to the log. */
interface Version {
  readonly key: string;
  readonly revision: number;
  readonly writtenMs: number;
  /** The time at which it was replaced or deleted. */
  endMs: number;
}

interface Watch {
  readonly tab: Tab;
  readonly room: string;
  /** The values that result from the changes so far. */
  readonly view: Map<string, unknown>;
}

export class BrowserKeys {
  readonly #context: FeatureContext;
  /** By their values, which are unique. */
  readonly #versions = new Map<unknown, Version>();
  readonly #values = new Map<string, unknown>();
  readonly #watches = new Set<Watch>();
  #written = 0;

  constructor(context: FeatureContext) {
    this.#context = context;
    context.log.onKeys("", (change) => {
      const { key, revision } = change;
      const previous = this.#versions.get(this.#values.get(key));
      if (previous !== undefined) previous.endMs = context.nowMs();
      if (change.type === "delete") return void this.#values.delete(key);
      this.#values.set(key, change.value);
      this.#versions.set(change.value, { key, revision, writtenMs: context.nowMs(), endMs: Infinity });
    });
  }

  async write({ client, prng }: Worker, room: string): Promise<void> {
    const key = `${room}/${prng.pick(KEYS)}`;
    await (prng.chance(DELETE_SHARE) ? client.delete(key) : client.put(key, `value ${++this.#written}`));
  }

  read(tab: Tab, room: string): Promise<void> {
    const { browser, prng } = tab;
    const startMs = this.#context.nowMs();
    return tab.attempt(room, async () => {
      const key = `${room}/${prng.pick(KEYS)}`;
      const entries = prng.chance(0.5) ? [await browser.get(key)] : (await browser.list(`${room}/`)).entries;
      tab.login.checkAllowed(room, startMs, "the result of a read");
      for (const entry of entries) if (entry) this.#check(tab, room, startMs, entry);
    });
  }

  /** Watches a room until the signal is aborted, or a token no longer allows it. */
  watch(tab: Tab, room: string, signal: AbortSignal): Promise<void> {
    const watch: Watch = { tab, room, view: new Map() };
    const revisions = new Map<string, number>();
    const startMs = this.#context.nowMs();
    this.#watches.add(watch);
    return tab
      .attempt(room, async () => {
        for await (const change of tab.browser.watchPrefix(`${room}/`, { signal })) {
          const { key } = change;
          if (change.type === "delete") {
            watch.view.delete(key);
            continue;
          }
          const revision = this.#check(tab, room, startMs, change);
          if (revision < (revisions.get(key) ?? 0))
            this.#report(`${tab.name} gets ${change.value} after a newer value`);
          revisions.set(key, revision);
          watch.view.set(key, change.value);
        }
      })
      .finally(() => this.#watches.delete(watch));
  }

  /** Describes a watch that does not have the current values. */
  findOutdated(): string | null {
    for (const { tab, room, view } of this.#watches) {
      const key = KEYS.map((one) => `${room}/${one}`).find((one) => view.get(one) !== this.#values.get(one));
      if (key === undefined || !tab.process.isAlive) continue;
      return `the watch of ${tab.name} has ${view.get(key)} for ${key}, instead of ${this.#values.get(key)}`;
    }
    return null;
  }

  /** Checks a value that a page gets for a request that began at `startMs`. Returns the revision of the value. */
  #check(tab: Tab, room: string, startMs: number, { key, value }: { key: string; value: unknown }): number {
    const version = this.#versions.get(value);
    if (version?.key !== key || !key.startsWith(room)) this.#report(`${tab.name} gets ${value} for ${key} in ${room}`);
    else if (version.endMs < startMs) this.#report(`${tab.name} gets ${value}, which was replaced before its request`);
    else tab.login.checkAllowed(room, Math.max(startMs, version.writtenMs), `${value}`);
    return version?.revision ?? 0;
  }

  #report(detail: string): void {
    this.#context.report("pages-current", detail);
  }
}
