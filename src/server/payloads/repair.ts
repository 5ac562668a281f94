/**
 * Replaces damaged payloads by the copies of other members, and serves their requests for copies. A payload is *lost*
 * once every other member has said, in the same round of requests, that it has no intact copy. An earlier response does
 * not count, because that member might have repaired its own copy since. On a single node, that is at once. A member
 * that can't read its copy now has not said that it has none.
 */

import { sleep } from "../../base/async/wait.ts";
import type { PayloadHandle } from "../../base/codec/payload.ts";
import { isContentOf } from "../../base/codec/payload-checksum.ts";
import { busy } from "../../base/errors.ts";
import { getConfiguration } from "../../raft/index.ts";
import { MAX_PAYLOAD_IDS, type NodeResponse } from "../../transport/protocol/node.ts";
import type { NodeContext } from "../context.ts";
import { inSlices } from "../snapshots/slices.ts";

/** The least time between two rounds of requests. After a long round, the pause is `PAUSE_PER_ROUND` times as long. */
export const REPAIR_RETRY_MS = 500;
const PAUSE_PER_ROUND = 4;
const MAX_PAUSE_MS = 15_000;
/** The other node has to search its whole state, so the timeout of a request grows with that. */
const MIN_TIMEOUT_MS = 5_000;
const STATE_BYTES_PER_MS = 10_000;

type Copies = Extract<NodeResponse, { type: "payloads" }>;
/** The responses of the members about a damaged payload. */
interface Refusals {
  /** The members that have had no copy in any round. */
  readonly asked: Set<string>;
  /** The members that have had no copy in the latest round, although they had applied the payload's entry. */
  readonly certain: Set<string>;
}

export class PayloadRepair {
  readonly #context: NodeContext;
  readonly #refusals = new WeakMap<PayloadHandle, Refusals>();
  #isAsking = false;
  #isSearching = false;

  constructor(context: NodeContext) {
    this.#context = context;
  }

  isLost(payload: PayloadHandle): boolean {
    return this.#others.every((id) => this.#refusals.get(payload)?.certain.has(id));
  }

  /** True if each connected member was asked for each damaged payload. */
  get hasAskedAll(): boolean {
    const { peers, store } = this.#context;
    const linked = this.#others.filter((id) => peers.isLinked(id));
    return [...store.payloads.damaged].every((one) => linked.every((id) => this.#refusals.get(one)?.asked.has(id)));
  }

  /** Asks the other members for the damaged payloads, unless that is already happening. */
  run(): void {
    if (this.#isAsking || [...this.#context.store.payloads.damaged].every((one) => this.isLost(one))) return;
    this.#isAsking = true;
    void this.#askAll().finally(() => {
      this.#isAsking = false;
    });
  }

  /**
   * Responds to another node with intact copies of the payloads that it has named, as many as fit into a message.
   *
   * @param index all these payloads were added up to this entry
   * @throws ConclaveError `BUSY`, `DATA_LOCKED`
   */
  async find(ids: readonly number[], index: number): Promise<Copies> {
    const { limits, replicated, state, store } = this.#context;
    state.check("write-snapshot");
    if (this.#isSearching) throw busy("This node is searching payloads for another node.", REPAIR_RETRY_MS);
    this.#isSearching = true;
    try {
      const snapshot = replicated.snapshot();
      const response = {
        type: "payloads",
        copies: [] as [number, Uint8Array][],
        unreadable: [] as number[],
        isBehind: snapshot.index < index,
      } as const;
      const wanted = new Set(ids);
      let bytes = 0;
      for await (const piece of inSlices(this.#context, snapshot.pieces, { isUrgent: () => true })) {
        if (piece instanceof Uint8Array) continue;
        for (const payload of piece.filter(({ id }) => wanted.has(id))) {
          bytes += payload.byteLength;
          if (response.copies.length > 0 && bytes > limits.maxMessageBytes / 2) return { ...response, hasMore: true };
          const [content] = await store.payloads.read([payload]);
          if (content === "unreadable") response.unreadable.push(payload.id);
          else if (content && wanted.delete(payload.id)) response.copies.push([payload.id, content]);
        }
        if (wanted.size === 0) break;
      }
      return { ...response, hasMore: false };
    } finally {
      this.#isSearching = false;
    }
  }

  /** Gives payloads the copies of a member, as far as it has them. Never rejects. */
  async fetchFrom(id: string, payloads: readonly PayloadHandle[]): Promise<void> {
    const wanted = [...payloads];
    try {
      while (wanted.length > 0 && !this.#context.state.isStopped)
        wanted.push(...(await this.#ask(id, wanted.splice(0, MAX_PAYLOAD_IDS))));
    } catch {
      // The member is down or busy. The next round asks it again.
    }
  }

  get #others(): string[] {
    const { raft } = this.#context;
    return getConfiguration(raft).members.flatMap(({ id }) => (id === raft.config.id ? [] : [id]));
  }

  async #askAll(): Promise<void> {
    const { clock, state, store } = this.#context;
    const startMs = clock.nowMs();
    const open = [...store.payloads.damaged].filter((one) => !this.isLost(one));
    for (const payload of open) this.#refusals.get(payload)?.certain.clear();
    for (const id of this.#others) {
      await this.fetchFrom(
        id,
        open.filter((one) => store.payloads.damaged.has(one)),
      );
    }
    await sleep(
      clock,
      Math.max(REPAIR_RETRY_MS, Math.min(PAUSE_PER_ROUND * (clock.nowMs() - startMs), MAX_PAUSE_MS)),
      state.stopSignal,
    ).catch(() => {});
  }

  /** Returns the payloads that did not fit into the response. @throws ConclaveError */
  async #ask(from: string, payloads: readonly PayloadHandle[]): Promise<PayloadHandle[]> {
    const { peers, raft, replicated, store, onEvent, requestApply } = this.#context;
    const request = { type: "read-payloads", ids: payloads.map(({ id }) => id), index: raft.snapshot.index } as const;
    const response = await peers.ask(
      from,
      request,
      MIN_TIMEOUT_MS + Math.ceil(replicated.totalBytes / STATE_BYTES_PER_MS),
    );
    if (response.type !== "payloads") return [];
    const copies = new Map(response.copies);
    const left = payloads.filter((payload) => {
      const content = copies.get(payload.id);
      if (content === undefined || !isContentOf(payload, content)) return true;
      store.payloads.repair(payload, content);
      return false;
    });
    const count = payloads.length - left.length;
    if (count > 0) {
      onEvent({ type: "payloads-repaired", from, count });
      requestApply(); // Writes them with the next snapshot.
    }
    if (response.hasMore) return count > 0 ? left : [];
    const unreadable = new Set(response.unreadable);
    for (const payload of left) {
      if (unreadable.has(payload.id) || !store.payloads.damaged.has(payload)) continue;
      const refusals = this.#refusals.get(payload) ?? { asked: new Set(), certain: new Set() };
      this.#refusals.set(payload, refusals);
      refusals.asked.add(from);
      if (!response.isBehind) refusals.certain.add(from);
    }
    return [];
  }
}
