/** Finds the keys that have changed between two requests, and remembers when. */

import type { KeyPage } from "../protocol.ts";

const MAX_CHANGES = 100;

export interface KeyChange {
  readonly atMs: number;
  readonly key: string;
  /** Null if the key was deleted. */
  readonly value: string | null;
}

export class KeyChanges {
  /** The newest first. */
  readonly changes: KeyChange[] = [];
  readonly #changedMs = new Map<string, number>();
  #before: KeyPage | null = null;

  /** Returns when a key was seen to change; null if it has not since the page was opened. */
  changedMs(key: string): number | null {
    return this.#changedMs.get(key) ?? null;
  }

  /** Call this before the keys of another page or prefix arrive, so that they do not count as changes. */
  reset(): void {
    this.#before = null;
  }

  add(now: KeyPage, atMs: number): void {
    const before = this.#before;
    this.#before = now;
    if (before === null || before.items === null || now.items === null) return;
    const old = new Map(before.items.map(({ key, revision }) => [key, revision]));
    // A key beyond the end of the page is neither new nor deleted: it might have moved from or to the next page.
    const isCovered = (key: string, { items, more }: KeyPage): boolean =>
      more !== true || key <= (items?.at(-1)?.key ?? "");
    const existing = new Set(now.items.map(({ key }) => key));
    const changed = now.items.filter(({ key, revision }) => old.get(key) !== revision && isCovered(key, before));
    const deleted = before.items.filter(({ key }) => !existing.has(key) && isCovered(key, now));
    changed.sort((a, b) => a.revision - b.revision);
    for (const { key, value } of [...deleted.map(({ key }) => ({ key, value: null })), ...changed]) {
      this.#changedMs.set(key, atMs);
      this.changes.unshift({ atMs, key, value });
    }
    this.changes.length = Math.min(this.changes.length, MAX_CHANGES);
    for (const key of this.#changedMs.keys()) if (!existing.has(key)) this.#changedMs.delete(key);
  }
}
