/**
 * Handles the payload files that can't be read. The node warns, and tries each file again until the error has passed.
 * In a cluster, it also fetches their payloads from other members. The next snapshot writes these copies, and no longer
 * needs the file.
 */

import { sleep } from "../../base/async/wait.ts";
import type { PayloadHandle } from "../../base/codec/payload.ts";
import { getConfiguration, isVoter } from "../../raft/index.ts";
import type { NodeContext } from "../context.ts";
import { inSlices } from "../snapshots/slices.ts";
import type { PayloadRepair } from "./repair.ts";

const RETRY_MS = 500;
const WARNING_INTERVAL_MS = 60_000;
/** The pause doubles up to this time while no member has a copy, because each request searches the whole state. */
const MAX_FETCH_PAUSE_MS = 16_000;

export class ReadErrorHandler {
  readonly #context: NodeContext;
  readonly #repair: Pick<PayloadRepair, "fetchFrom">;
  #isRetrying = false;
  #isFetching = false;
  #nextWarningMs = Number.NEGATIVE_INFINITY;

  constructor(context: NodeContext, repair: Pick<PayloadRepair, "fetchFrom">) {
    this.#context = context;
    this.#repair = repair;
  }

  /** Called after a read has failed. */
  run(): void {
    if (!this.#isRetrying) void this.#retryAll();
  }

  get #files(): string[] {
    const { state, store } = this.#context;
    return state.isStopped ? [] : store.payloads.unreadable.names;
  }

  async #retryAll(): Promise<void> {
    const { clock, state, store, requestApply } = this.#context;
    this.#isRetrying = true;
    while (this.#files.length > 0) {
      this.#warn();
      await sleep(clock, RETRY_MS, state.stopSignal);
      if (!state.isStopped) await store.payloads.unreadable.retry();
      if (!this.#isFetching) void this.#fetchAll();
      requestApply(); // A file that can be read again might call for a snapshot.
    }
    this.#isRetrying = false;
  }

  #warn(): void {
    const { clock, store, onEvent } = this.#context;
    const files = this.#files;
    const reason = store.payloads.unreadable.get(files[0] ?? "")?.reason;
    if (reason === undefined || clock.nowMs() < this.#nextWarningMs) return;
    this.#nextWarningMs = clock.nowMs() + WARNING_INTERVAL_MS;
    onEvent({ type: "payloads-unreadable", reason, count: files.length });
  }

  async #fetchAll(): Promise<void> {
    const { clock, state } = this.#context;
    this.#isFetching = true;
    for (let round = 0, pauseMs = RETRY_MS; this.#files.length > 0; round++) {
      // The search fails if a snapshot replaces the state. The next round searches the new state.
      const hasFailed = await this.#fetch(round).catch(() => true);
      pauseMs = hasFailed ? Math.min(2 * pauseMs, MAX_FETCH_PAUSE_MS) : RETRY_MS;
      await sleep(clock, pauseMs, state.stopSignal);
    }
    this.#isFetching = false;
  }

  /** Fetches payloads of the file whose turn it is. Returns true if it has searched for copies, and got none. */
  async #fetch(round: number): Promise<boolean> {
    const { peers, raft, state, store } = this.#context;
    const { current, needsRewrite, unreadable } = store.payloads;
    const files = current.files.filter(({ name }) => unreadable.has(name));
    const name = files[round % files.length]?.name;
    const others = getConfiguration(raft).members.filter(({ id }) => id !== raft.config.id && peers.isLinked(id));
    // Waits until the earlier copies are written, because they take memory.
    if (name === undefined || others.length === 0 || needsRewrite || !state.may("write-snapshot")) return false;
    const all = await this.#findPayloads(name);
    const isTotal = unreadable.get(name)?.isTotal;
    let wanted = all;
    for (const { id } of others) {
      await this.#repair.fetchFrom(id, wanted);
      const left = wanted.filter(({ home }) => home === name);
      if (isTotal && left.length < wanted.length) this.#handOver(id);
      wanted = left;
    }
    return wanted.length === all.length;
  }

  /** Lets a member lead that can read its payloads. This node might be unable to read even the copies that it writes. */
  #handOver(to: string): void {
    const { raft, submit } = this.#context;
    if (raft.role.name === "leader" && isVoter(getConfiguration(raft), to)) submit({ type: "transfer", to });
  }

  /** Returns as many payloads of a file as may be in memory before a snapshot is due. */
  async #findPayloads(name: string): Promise<PayloadHandle[]> {
    const { limits, replicated } = this.#context;
    const found = new Set<PayloadHandle>();
    let bytesLeft = Math.min(limits.maxLogBytes / 2, replicated.quotaBytes / 4);
    for await (const piece of inSlices(this.#context, replicated.snapshot().pieces, { isUrgent: () => false })) {
      if (piece instanceof Uint8Array) continue;
      for (const payload of piece.filter(({ home }) => home === name)) {
        found.add(payload);
        bytesLeft -= payload.byteLength;
        if (bytesLeft <= 0) return [...found];
      }
    }
    return [...found];
  }
}
