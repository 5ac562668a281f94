/**
 * The context of a running command. Collects its changes, warnings, timers and attachments, which take effect only if
 * the command succeeds.
 */

import { MIN_PAYLOAD_BYTES, PayloadHandle } from "../../base/codec/payload.ts";
import { decodeValue, encodeValue, TooManyBytes } from "../../base/codec/value-codec.ts";
import { MAX_RESPONSE_BYTES } from "../../base/limits.ts";
import { checkTimer } from "../deadlines.ts";
import { deferredId } from "../deferred-sizes.ts";
import type { ApplyContext, RevocationReader, TimerOptions } from "../machine.ts";
import { type Growth, OverQuota } from "../quota.ts";
import type { MachineWarning } from "../warnings.ts";
import { type AnyMachine, type CommandContext, type DeferredCall, Rejection } from "./definition.ts";
import { MachineQuota } from "./machine-quota.ts";
import type { Tables } from "./tables.ts";
import type { TypedMachineState } from "./typed-machine-snapshot.ts";

interface CommandTimer extends TimerOptions {
  readonly delayMs: number;
  readonly data: Uint8Array;
}

export function decodeDeferredCall(data: Uint8Array): DeferredCall {
  const [command, args] = decodeValue(data) as [string, unknown];
  return { command, args };
}

export class CommandEffects extends MachineQuota implements CommandContext {
  readonly version: number;
  readonly caller: string | null;
  readonly revocations: RevocationReader | undefined;
  readonly traceparent: string | undefined;
  readonly softStates: ApplyContext["softStates"];
  readonly loggedAt: number;
  readonly elapsedMs: number;
  readonly revision: number;
  /** The changes that the command has emitted. The key of each is its topic. */
  readonly emitted: { readonly key: string; readonly bytes: Uint8Array }[] = [];
  /** The topics that have new hints. */
  readonly hinted: string[] = [];
  readonly #warnings: MachineWarning[] = [];
  /** The timers that the command has set, by id. Null clears the timer. */
  readonly #timers = new Map<string, CommandTimer | null>();
  /** The calls that the command has attached to its lease, by id. Null detaches the id. */
  readonly #attachments = new Map<string, { readonly data: Uint8Array } | null>();
  /** The size of the payloads that the command has created. */
  payloadBytes = 0;
  /** The highest number that was used for a fencing token. */
  serial: number;
  readonly #definition: AnyMachine;
  readonly #tables: Tables;
  readonly #context: ApplyContext;
  /** The bytes that are left for changes, timers and attachments. */
  protected bytesLeft = MAX_RESPONSE_BYTES;

  /** @param definition has the rules of `context.version` */
  constructor(definition: AnyMachine, { tables, serial, changes }: TypedMachineState, context: ApplyContext) {
    super(definition.name, tables, context.quota);
    this.#tables = tables;
    this.#definition = definition;
    this.#context = context;
    this.version = context.version;
    this.caller = context.caller;
    this.revocations = context.revocations;
    this.traceparent = context.traceparent;
    this.softStates = context.softStates;
    this.loggedAt = context.loggedAt;
    this.elapsedMs = context.elapsedMs;
    this.serial = serial;
    this.revision = changes.lastRevision;
  }

  toPayload<T>(value: T, minBytes = MIN_PAYLOAD_BYTES): T | PayloadHandle {
    if (!(value instanceof Uint8Array) || value.byteLength < minBytes) return value;
    this.payloadBytes += value.byteLength;
    return new PayloadHandle(this.fencingToken(), value.byteLength, value);
  }

  fencingToken(count = 1): number {
    this.serial += count;
    return this.serial - count + 1;
  }

  emit(change: unknown, topic = ""): void {
    if (typeof topic !== "string" || !topic.isWellFormed()) throw new TypeError("a topic must be a valid string");
    this.emitted.push({ key: topic, bytes: this.#encode(change) });
  }

  hint(topic: string): void {
    this.hinted.push(topic);
  }

  warn(warning: MachineWarning): void {
    this.#warnings.push(warning);
  }

  setTimer(id: string, delayMs: number, command: string, args?: unknown, options?: TimerOptions): void {
    checkTimer(id, delayMs);
    const timer = { ...options, delayMs, data: this.encodeDeferredCall(command, args) };
    // Moves the id to the end, because timers with the same delay fire in the order in which they were most recently
    // set.
    this.#timers.delete(id);
    this.#timers.set(id, timer);
  }

  clearTimer(id: string): void {
    this.#timers.set(id, null);
  }

  /** Takes effect immediately, because a command that fails has done its work too. */
  countAsFired(count: number): void {
    this.#context.timers.countAsFired(count);
  }

  /** Checks that everything that the command has added fits into the quotas. @throws OverQuota */
  admit(command: string, args: unknown, growth: Growth): void {
    const declared = this.#definition.kinds?.[command] ?? "new";
    if (declared === "bookkeeping") return;
    const claim = Object.assign(this.toClaim(growth), { timers: this.#timers, attachments: this.#attachments });
    if (this.#context.quota.findShortage("new", claim) === null) return;
    const kind = typeof declared === "string" ? declared : declared(this.#tables as never, args as never);
    const shortage = kind === "bookkeeping" ? null : this.#context.quota.findShortage(kind, claim);
    if (shortage !== null) throw new OverQuota(shortage);
  }

  attach(id: string, command: string, args?: unknown): void {
    checkTimer(id, 0);
    const data = this.encodeDeferredCall(command, args);
    if (!this.#context.attachments.hasLease()) {
      throw new Rejection("INVALID_ARGUMENT", undefined, "This command needs a lease. Pass one as the option `lease`.");
    }
    this.#attachments.set(id, { data });
  }

  detach(id: string): void {
    this.#attachments.set(id, null);
  }

  /** Passes the warnings, timers and attachments on to the replicated state, after the command has succeeded. */
  commit(): void {
    const { warn, timers, attachments } = this.#context;
    const { name } = this.#definition;
    for (const warning of this.#warnings) warn?.(warning);
    for (const [id, timer] of this.#timers) {
      if (timer === null) timers.clear(deferredId(name, id));
      else timers.set(deferredId(name, id), timer.delayMs, timer);
    }
    for (const [id, call] of this.#attachments) {
      if (call === null) attachments.detach(deferredId(name, id));
      else attachments.attach(deferredId(name, id), call.data);
    }
  }

  /** Encodes a call of a command that is applied later. */
  protected encodeDeferredCall(command: string, args: unknown): Uint8Array {
    if (!Object.hasOwn(this.#definition.commands, command)) throw new TypeError(`there is no command "${command}"`);
    return this.#encode([command, args]);
  }

  /** @throws RangeError if the command has not bounded its work */
  #encode(value: unknown): Uint8Array {
    try {
      const bytes = encodeValue(value, { maxBytes: this.bytesLeft, isTrusted: true });
      this.bytesLeft -= bytes.byteLength;
      return bytes;
    } catch (error) {
      if (!(error instanceof TooManyBytes)) throw error;
      // The stack of a new error shows the command, instead of the recursion of the encoder.
      throw new RangeError(`the changes and timers of the command exceed ${MAX_RESPONSE_BYTES} bytes`);
    }
  }
}
