/**
 * The protocol between a browser and its gateway. Each direction is a stream of messages:
 *
 *     u32  the size of the rest
 *     u8   the type: its position in `FROM_PAGE` or `TO_PAGE`
 *     ...  the fields of the type, in their order. A `value` is encoded by the value codec, and has the rest of the bytes
 *
 * The stream is cut into WebSocket messages of at most `MAX_CHUNK_BYTES`. Small messages thus share a write, and a
 * browser on a slow link sees progress, although a browser delivers only complete WebSocket messages. An empty one
 * shows only that the gateway is alive.
 *
 * Open tabs outlive a release. A change therefore needs a new `PROTOCOL_VERSION`, and must keep `hello` as it is.
 */

import { allocate, ByteReader, ByteWriter, NO_BYTES } from "../base/codec/bytes.ts";

export const PROTOCOL_VERSION = 1;

/** The gateway sends a heartbeat at this interval. Proxies usually close a connection after 60 s of silence. */
export const HEARTBEAT_MS = 25_000;
export const MAX_CHUNK_BYTES = 16 * 1024;
/** The largest message from a browser. */
export const MAX_REQUEST_BYTES = 1024 * 1024;
/** A browser sends at most this much until the gateway has accepted it. */
export const MAX_OPENING_BYTES = 24 * 1024;
/** A browser has at most this many requests without a response. */
export const REQUEST_WINDOW = 256;
/** The largest encoded volatile message. */
export const MAX_VOLATILE_BYTES = 4 * 1024;
/** A `mark` follows this much of items and volatile messages. */
export const MARK_BYTES = 8 * 1024;
/** At least this much of items and volatile messages can be unconfirmed. */
export const MIN_WINDOW_BYTES = 4 * MARK_BYTES;

/** Returns the approximate size of an item in the stream. */
export const wireBytesOf = (value: Uint8Array): number => value.length + 8;

/** The name of a tab ends with the browser's `tabId`, of this length. So a browser can recognize its own messages. */
export const TAB_ID_LENGTH = 8;

/** A volatile message as its receivers get it. */
export type Volatile = readonly [user: string, tab: string, value: Uint8Array];

/**
 * The WebSocket close codes of a gateway, by the code of the browser's error. Before `accepted`, no request has
 * started.
 */
export const CLOSE_CODES = {
  BAD_MESSAGE: 4000,
  NOT_SUPPORTED: 4001,
  WRONG_SECRET: 4002,
  SECRET_EXPIRED: 4003,
  BUSY: 4004,
  UNREACHABLE: 4005,
} as const;

/** Flow control, in both directions. The receiver of a `mark` responds with a `confirm` for the same bytes. */
const FLOW_CONTROL = { mark: { bytes: "count" }, confirm: { bytes: "count" } } as const;

const FROM_BROWSER = {
  hello: { version: "count", token: "text" },
  /** Replaces the token. The response is `accepted`, or `failed` with the id 0. */
  token: { token: "text" },
  heartbeat: { needsResponse: "flag" },
  get: { id: "count", key: "text" },
  list: { id: "count", prefix: "text", after: "text", limit: "number" },
  /** With `isExact`, the watch is for the one key that equals the prefix. */
  watch: { id: "count", prefix: "text", isExact: "flag" },
  subscribe: { id: "count", name: "text", isActor: "flag" },
  /** See `UserCall`. The `id` is also the number of the call in its conversation. */
  call: {
    id: "count",
    conversation: "text",
    repetition: "count",
    sinceMs: "count",
    name: "text",
    method: "text",
    isLoad: "flag",
    timeoutMs: "number",
    isCancelled: "flag",
    isStreaming: "flag",
    received: "count",
    consumed: "count",
    value: "value",
  },
  /** The program has read this many items of a stream. It is also sent when the stream has opened. */
  consumed: { id: "count", consumed: "count" },
  /** Cancels a request. For a call that has its outcome, it says that the browser will not repeat the call. */
  end: { id: "count" },
  /** `tabId` is the same for all connections of a browser. The only response is `forbidden` with the id 0. */
  volatile: { name: "text", tabId: "text", value: "value" },
  ...FLOW_CONTROL,
} as const;

const TO_BROWSER = {
  /** `sinceMs` is a recent generation, see `features/actors/machine/saved-calls.ts`. */
  accepted: { subject: "text", expiresInMs: "number", sinceMs: "count" },
  /** `isReceiving`: a part of a large message has arrived. */
  heartbeat: { sinceMs: "count", isReceiving: "flag" },
  /** A stream, subscription or watch is active. It is repeated after a gap. For a watch, the value has all entries. */
  opened: { id: "count", value: "value" },
  /** An item of a stream, a message of a topic, a `Positioned` broadcast of an actor, or a change of a watch. */
  item: { id: "count", value: "value" },
  result: { id: "count", value: "value" },
  /** The value is a `Failure`. */
  failed: { id: "count", value: "value" },
  /** The token does not allow the request, which has not started. */
  forbidden: { id: "count", reason: "text" },
  /** A `Volatile`, for the subscription to an actor. */
  volatile: { id: "count", value: "value" },
  ...FLOW_CONTROL,
} as const;

/** An error as a browser gets it: a `Rejection`, or a `ConclaveError`. */
export interface Failure {
  readonly isRejection?: boolean;
  readonly code: string;
  readonly message: string;
  readonly details?: unknown;
}

interface FieldTypes {
  count: number;
  number: number;
  flag: boolean;
  text: string;
  value: Uint8Array;
}

type Layouts = Readonly<Record<string, Readonly<Record<string, keyof FieldTypes>>>>;

type MessageOf<All extends Layouts> = {
  [Type in keyof All]: { readonly type: Type } & { readonly [Field in keyof All[Type]]: FieldTypes[All[Type][Field]] };
}[keyof All];

export type FromBrowser = MessageOf<typeof FROM_BROWSER>;
export type ToBrowser = MessageOf<typeof TO_BROWSER>;

/** The layouts of one direction, by the number of each type. `Message` only carries the type. */
type Codec<Message> = readonly { type: string; fields: [string, keyof FieldTypes][]; message?: Message }[];

const codecOf = (layouts: Layouts) =>
  Object.entries(layouts).map(([type, fields]) => ({ type, fields: Object.entries(fields) }));

export const FROM_BROWSER_CODEC: Codec<FromBrowser> = codecOf(FROM_BROWSER);
export const TO_BROWSER_CODEC: Codec<ToBrowser> = codecOf(TO_BROWSER);

const SIZE_BYTES = 4;
/** The memory of a buffered array besides its bytes. */
const PIECE_BYTES = 128;

/** V8 keeps arrays up to this size on its heap. Copying such an array is cheaper than reading its `buffer`. */
const MAX_ON_HEAP_BYTES = 64;

/** Copies a small view of a large buffer, such as a slab, because the view would keep the whole buffer in memory. */
export const compact = (bytes: Uint8Array): Uint8Array =>
  bytes.length > MAX_ON_HEAP_BYTES && bytes.buffer.byteLength <= 2 * bytes.length ? bytes : new Uint8Array(bytes);

/** A queue of bytes. It does not copy compact arrays, so that many browsers can share one value. */
class ByteQueue {
  readonly #pieces: Uint8Array[] = [];
  byteLength = 0;

  /** The estimated memory. */
  get bufferedBytes(): number {
    return this.byteLength + PIECE_BYTES * this.#pieces.length;
  }

  clear(): void {
    this.#pieces.length = 0;
    this.byteLength = 0;
  }

  protected push(piece: Uint8Array): void {
    if (piece.length > 0) this.#pieces.push(compact(piece));
    this.byteLength += piece.length;
  }

  /** Moves the first bytes into an array, and returns that array. */
  protected shift(bytes: Uint8Array): Uint8Array {
    const { length } = bytes;
    let count = 0;
    for (let at = 0; at < length;) {
      const piece = this.#pieces[count] as Uint8Array;
      const part = piece.length <= length - at ? piece : piece.subarray(0, length - at);
      bytes.set(part, at);
      at += part.length;
      if (part === piece) count++;
      else this.#pieces[count] = piece.subarray(part.length);
    }
    this.#pieces.splice(0, count);
    this.byteLength -= length;
    return bytes;
  }
}

/** Encodes messages, and cuts them into chunks. */
export class ChunkWriter<Message extends { readonly type: string }> extends ByteQueue {
  readonly #codec: Codec<Message>;

  constructor(codec: Codec<Message>) {
    super();
    this.#codec = codec;
  }

  add(message: Message): void {
    const number = this.#codec.findIndex(({ type }) => type === message.type);
    const writer = new ByteWriter(32).u32(0).u8(number);
    let value = NO_BYTES;
    for (const [name, type] of this.#codec[number]?.fields ?? []) {
      const field = message[name as keyof Message];
      if (type === "value") value = field as Uint8Array;
      else if (type === "text") writer.shortText(field as string);
      else if (type === "number") writer.f64(field as number);
      else writer.count(Number(field));
    }
    const head = writer.finish();
    const size = head.length - SIZE_BYTES + value.length;
    for (let i = 0; i < SIZE_BYTES; i++) head[i] = size >>> (8 * i);
    this.push(head);
    this.push(value);
  }

  /** Returns the next WebSocket message. */
  takeChunk(): Uint8Array {
    return this.shift(allocate(Math.min(this.byteLength, MAX_CHUNK_BYTES)));
  }
}

/** Joins chunks, and decodes their messages. It decodes no values, so its time is linear in the input. */
export class ChunkReader<Message> extends ByteQueue {
  readonly #codec: Codec<Message>;
  readonly #maxBytes: number;
  /** The size of the message that is arriving; null until that size has arrived. */
  #size: number | null = null;

  constructor(codec: Codec<Message>, maxBytes: number) {
    super();
    this.#codec = codec;
    this.#maxBytes = maxBytes;
  }

  /** Whether only a part of a message has arrived. */
  get isReceiving(): boolean {
    return this.#size !== null;
  }

  /** Returns the messages that a chunk completes. @throws RangeError, TypeError if the stream is not valid */
  add(chunk: Uint8Array): Message[] {
    if (chunk.length > MAX_CHUNK_BYTES) throw new RangeError("a WebSocket message is too large");
    // Copies the chunk, because it might be a view of a much larger buffer, which its server might also reuse.
    this.push(new Uint8Array(chunk));
    const messages: Message[] = [];
    while (this.byteLength >= (this.#size ?? SIZE_BYTES)) {
      const reader = new ByteReader(this.shift(new Uint8Array(this.#size ?? SIZE_BYTES)));
      if (this.#size !== null) messages.push(this.#decode(reader));
      this.#size = this.#size === null ? reader.u32() : null;
      if ((this.#size ?? 0) > this.#maxBytes) throw new RangeError("a message is too large");
    }
    return messages;
  }

  #decode(reader: ByteReader): Message {
    const layout = this.#codec[reader.u8()];
    if (layout === undefined) throw new RangeError("a message has an unknown type");
    const message: Record<string, unknown> = { type: layout.type };
    for (const [name, type] of layout.fields) {
      if (type === "value") message[name] = reader.raw(reader.remaining);
      else if (type === "text") message[name] = reader.shortText();
      else if (type === "number") message[name] = reader.f64();
      else message[name] = type === "flag" ? reader.count() > 0 : reader.count();
    }
    reader.end();
    return message as Message;
  }
}
