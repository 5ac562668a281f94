/**
 * A browser's watch. The gateway sends all entries at the start and after each gap, and the browser turns them into the
 * changes that its program has missed. So a browser never reads the history of the store.
 */

import { utf8Length } from "../base/codec/bytes.ts";
import { decodeValue } from "../base/codec/value-codec.ts";
import type { Change, KeyValueEntry } from "../features/key-value/responses.ts";
import { decodeItem, type Value } from "../features/key-value/values.ts";
import { Items } from "./items.ts";
import type { GatewayRequest, GatewayRequests } from "./requests.ts";

/** With more unread changes than this, the watch pauses, and continues as after a gap when the program reads again. */
const MAX_UNREAD = 20_000;

/** @param check throws if an argument is wrong, which the first `next` then reports */
export function watch<T>(
  requests: GatewayRequests,
  { prefix, isExact }: { readonly prefix: string; readonly isExact: boolean },
  signal: AbortSignal | undefined,
  check: () => void,
): AsyncIterableIterator<Change<T>> {
  /** The most recent revision of each key that the program has read. */
  const revisions = new Map<string, number>();
  let request: GatewayRequest | null = null;
  const pause = (): void => {
    if (request !== null) requests.cancel(request, null);
    request = null;
  };
  const onOpened = (value: Uint8Array): void => {
    const { entries, revision } = decodeValue(value) as { entries: KeyValueEntry<Value>[]; revision: number };
    const keys = new Set(entries.map(({ key }) => key));
    const puts = entries.filter((entry) => revisions.get(entry.key) !== entry.revision);
    const changes: Change<T>[] = [
      ...puts
        .sort((a, b) => a.revision - b.revision)
        .map(({ key, value, revision }) => ({ type: "put", key, value, revision }))
        .map(decodeItem<Change<T>>),
      ...[...revisions.keys()]
        .filter((key) => !keys.has(key))
        .map((key) => ({ type: "delete", key, revision }) as const),
    ];
    // Only all these changes together lead to a state that has existed.
    items.unread = changes.map((change, i) => (i < changes.length - 1 ? { ...change, more: true } : change));
    items.deliver();
  };
  const onItem = (value: Uint8Array): void => {
    if (items.unread.push(decodeItem(decodeValue(value) as Change<Value>)) > MAX_UNREAD) pause();
    items.deliver();
  };
  const onError = (error: unknown): void => {
    items.unread = [];
    items.end(error);
  };
  const open = (): void => {
    try {
      check();
      const toMessage = ({ id }: GatewayRequest) => ({ type: "watch", id, prefix, isExact }) as const;
      const handler = {
        title: "watch",
        isCall: false,
        bytes: utf8Length(prefix),
        toMessage,
        onOpened,
        onItem,
        onError,
      };
      request = requests.open(handler, { timeoutMs: Number.POSITIVE_INFINITY, hasDefaultTimeout: false, signal });
    } catch (error) {
      onError(error);
    }
  };
  const items = new Items<Change<T>>({
    onConsumed: ({ type, key, revision }) => (type === "put" ? revisions.set(key, revision) : revisions.delete(key)),
    onWaiting: (isWaiting) => isWaiting && request === null && open(),
    onReturn: pause,
  });
  open();
  return items;
}
