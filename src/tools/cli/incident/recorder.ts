/** Reads what the members of a cluster record, and writes it to one file. */

import { invalidResponse, toConclaveError } from "../../../client/errors.ts";
import { ConclaveError } from "../../../platform/errors.ts";
import { Backoff } from "../../../platform/retry.ts";
import { linkAbort, sleep } from "../../../platform/runtime/abort.ts";
import type { Environment } from "../../../platform/runtime/environment.ts";
import { IncidentWriter } from "../../../storage/index.ts";
import { ActorSystem, normalUrl } from "../../../transport/mailbox/index.ts";
import { NODE_ACTOR, type NodeAnswer, type NodeMessage, nodeProtocol } from "../../../transport/protocol/node.ts";
import type { Recording } from "../../../transport/protocol/recording.ts";
import { encodePiece } from "./pieces.ts";

const READ_EVERY_MS = 200;
/** Of this many reads, one also requests a digest of the state, and one what the live page shows. */
const READS_PER_DIGEST = 25;
const READS_PER_RECORDING = 10;
const MEMBERS_EVERY_MS = 2_000;
const ASK_TIMEOUT_MS = 3_000;

export interface IncidentOptions {
  readonly environment: Environment;
  readonly cluster: string;
  /** The URLs of some members, through which the others are found. */
  readonly urls: readonly string[];
  readonly maxMessageBytes: number;
  /** The file to create. */
  readonly path: string;
  /**
   * Called when the recording of a node has started, and when it has failed and is tried again. The name of a node is its URL if no
   * member has answered.
   */
  readonly onChange: (node: string, error: ConclaveError | null) => void;
}

/**
 * Records until the signal is aborted. Nodes that join later are recorded too.
 *
 * @returns the size of the file
 * @throws ConclaveError `DISK_FULL`, `DISK_FAILED`
 */
export async function recordIncident(options: IncidentOptions, signal: AbortSignal): Promise<number> {
  const { environment, cluster, maxMessageBytes, path } = options;
  const writer = await IncidentWriter.create(environment.disk, path);
  const system = new ActorSystem({ environment, cluster, name: "record", linkLimits: { maxMessageBytes } });
  try {
    await new IncidentRecorder(options, system, writer, signal).run();
  } finally {
    await system.close();
    await writer.close();
  }
  return writer.bytes;
}

class IncidentRecorder {
  readonly #options: IncidentOptions;
  readonly #system: ActorSystem;
  readonly #writer: IncidentWriter;
  readonly #stopping = new AbortController();
  /** One task for each node, by URL. */
  readonly #tasks = new Map<string, Promise<void>>();
  #failure: unknown = null;

  constructor(options: IncidentOptions, system: ActorSystem, writer: IncidentWriter, signal: AbortSignal) {
    this.#options = options;
    this.#system = system;
    this.#writer = writer;
    linkAbort(this.#stopping, signal);
  }

  async run(): Promise<void> {
    const urls = this.#options.urls.map(normalUrl);
    await this.#addMembers(urls);
    if (this.#tasks.size === 0) for (const url of urls) this.#add(url, url);
    while (!this.#stopping.signal.aborted) {
      await this.#sleep(MEMBERS_EVERY_MS);
      await this.#addMembers([...this.#tasks.keys()]);
    }
    await Promise.all(this.#tasks.values());
    if (this.#failure !== null) throw this.#failure;
  }

  /** Adds all members that the first of these nodes names. */
  async #addMembers(urls: readonly string[]): Promise<void> {
    for (const url of urls) {
      const answer = await this.#ask(url, { type: "members" }).catch(() => null);
      if (answer?.type !== "members" || answer.members.length === 0) continue;
      for (const member of answer.members) this.#add(normalUrl(member.url), member.id);
      return;
    }
  }

  #add(url: string, name: string): void {
    if (this.#tasks.has(url)) return;
    const task = this.#record(url, name).catch((error: unknown) => {
      this.#failure ??= error;
      this.#stopping.abort();
    });
    this.#tasks.set(url, task);
  }

  /** Records a node until the recorder stops. After an error, it starts a new capture. */
  async #record(url: string, name: string): Promise<void> {
    const { signal } = this.#stopping;
    let reported: string | null = null;
    const backoff = new Backoff(this.#options.environment);
    let isOpen = false;
    let recording: Recording | null = null;
    for (let reads = 0; !signal.aborted; reads++) {
      const withDigest = reads % READS_PER_DIGEST === 0;
      const result = await this.#readCapture(
        url,
        isOpen ? { type: "read-capture", withDigest } : { type: "start-capture" },
      );
      const error = result instanceof ConclaveError ? result : null;
      isOpen = error === null;
      const state = error?.code ?? "recording";
      if (state !== reported) this.#options.onChange(name, error);
      reported = state;
      if (isOpen && reads % READS_PER_RECORDING === 0) recording = await this.#readRecording(url, recording);
      if (result !== "more") await (isOpen ? this.#sleep(READ_EVERY_MS) : backoff.wait(error, signal));
    }
    if (!isOpen) return;
    await this.#readRecording(url, recording);
    let last = await this.#readCapture(url, { type: "read-capture", withDigest: true });
    while (last === "more") last = await this.#readCapture(url, { type: "read-capture", withDigest: false });
  }

  /**
   * Writes the next records of the core to the file.
   *
   * @returns whether others can be read at once, or why the node has not answered
   * @throws ConclaveError `DISK_FULL`, `DISK_FAILED`
   */
  async #readCapture(url: string, message: NodeMessage): Promise<"more" | "all" | ConclaveError> {
    const answer = await this.#ask(url, message).catch(toConclaveError);
    if (answer instanceof ConclaveError) return answer;
    if (answer.type !== "capture") return invalidResponse();
    const { records, hasMore } = answer;
    if (records.length > 0) await this.#writer.add(encodePiece({ type: "capture", url, records }));
    return hasMore ? "more" : "all";
  }

  /**
   * Writes what the live page shows to the file.
   *
   * @param last what the last call has returned: its records are not read again
   * @throws ConclaveError `DISK_FULL`, `DISK_FAILED`
   */
  async #readRecording(url: string, last: Recording | null): Promise<Recording | null> {
    const { clock } = this.#options.environment;
    const sentMs = clock.timeMs();
    const answer = await this.#ask(url, { type: "recording", after: last?.next ?? 0 }).catch(() => null);
    const receivedMs = clock.timeMs();
    if (answer?.type !== "recording") return last;
    const { json } = answer;
    const recording: Recording = JSON.parse(json);
    // The node has restarted, and numbers its records again.
    if (last !== null && recording.startedMs !== last.startedMs) return this.#readRecording(url, null);
    await this.#writer.add(encodePiece({ type: "recording", url, json, sentMs, receivedMs }));
    return recording.hasMore ? this.#readRecording(url, recording) : recording;
  }

  #ask(url: string, message: NodeMessage): Promise<NodeAnswer> {
    return this.#system.ref(`${url}/${NODE_ACTOR}`, nodeProtocol).ask(message, { timeoutMs: ASK_TIMEOUT_MS });
  }

  /** Ends early if the recorder stops. */
  #sleep(ms: number): Promise<void> {
    return sleep(this.#options.environment.clock, ms, this.#stopping.signal);
  }
}
