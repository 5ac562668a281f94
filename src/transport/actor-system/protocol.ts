/** Addresses of actors, and the encoding of their messages. */

import * as v from "valibot";
import { ByteReader, type ByteWriter } from "../../base/codec/bytes.ts";
import { isObject, isPlainObject } from "../../base/codec/plain-value.ts";
import { decodeFromUser, decodeUntrusted, encodeValue, writeValue } from "../../base/codec/value-codec.ts";
import { ConclaveError, checkSize, invalidArgument, isErrorCode, messageOf } from "../../base/errors.ts";
import { mayHaveSecret, redact } from "../../base/redact.ts";
import type { Right, Rights } from "../../security/rights.ts";
import type { TrafficClass } from "../link/index.ts";

/**
 * Turns a value into bytes and back. `decode` gets a view of the received message, and throws if the bytes are not
 * valid.
 */
export interface Codec<T> {
  write(writer: ByteWriter, value: T): void;
  decode(bytes: Uint8Array): T;
}

/** The messages that an actor accepts, and its responses. */
export interface Protocol<M, A> {
  readonly message: Codec<M>;
  readonly response: Codec<A>;
  /** Returns the traffic class of the response to a message. By default, it depends on the size of the response. */
  responseTrafficOf?(encoded: Uint8Array): TrafficClass;
  /**
   * Returns the right that the sender of a message must have. It reads only the type of the message, so that a
   * forbidden message is never decoded.
   */
  rightOf(encoded: Uint8Array): Right;
  /** The traffic class of a message; `call` if not given. */
  trafficOf?(message: M): TrafficClass;
}

/**
 * Validation stops at the first issue, because collecting issues for millions of invalid elements would exhaust the
 * memory.
 */
const FIRST_ISSUE_ONLY = { abortEarly: true } as const;

/** A codec for plain values, which checks their schema on receipt. For small or infrequent messages. */
export function packed<T>(schema: v.GenericSchema<unknown, T>): Codec<T> {
  return {
    write: writeValue,
    decode: (bytes) => v.parse(schema, decodeUntrusted(bytes), FIRST_ISSUE_ONLY),
  };
}

/** The largest message of `variants`. Decoding this many bytes can already take tens of milliseconds. */
const MAX_VARIANT_BYTES = 1024 * 1024;

/**
 * A codec for small messages that begin with their type, so that the right that they require is known before the rest
 * is decoded.
 */
export function variants<M extends { readonly type: string }>(
  schema: v.GenericSchema<unknown, M>,
  rights: Rights<M>,
): Codec<M> & Pick<Protocol<M, never>, "rightOf"> {
  const readType = (reader: ByteReader): M["type"] => {
    checkSize("message", reader.remaining, MAX_VARIANT_BYTES);
    const type = reader.internedText();
    if (!Object.hasOwn(rights, type)) throw new RangeError("the type of the message is unknown");
    return type;
  };
  return {
    write: (writer, { type, ...fields }) => writeValue(writer.shortText(type), checkStrings(fields)),
    rightOf: (bytes) => rights[readType(new ByteReader(bytes))],
    decode: (bytes) => {
      const reader = new ByteReader(bytes);
      const type = readType(reader);
      const fields = decodeFromUser(reader.raw(reader.remaining));
      if (!isObject(fields) || !isPlainObject(fields)) throw new RangeError("the message has no fields");
      return checkStrings(v.parse(schema, { ...fields, type }, FIRST_ISSUE_ONLY));
    },
  };
}

/**
 * Returns a part of a message. Its strings are names, ids and addresses, which the receiver might store as UTF-8.
 *
 * @throws ConclaveError `INVALID_ARGUMENT` if a string has a lone surrogate
 */
function checkStrings<T>(part: T): T {
  if (typeof part === "string" && !part.isWellFormed()) {
    throw invalidArgument("A name, an id or an address must not contain a lone surrogate.");
  }
  if (isObject(part) && !ArrayBuffer.isView(part)) for (const inner of Object.values(part)) checkStrings(inner);
  return part;
}

/** The response codec of actors that never respond. */
export const NO_RESPONSE: Codec<never> = {
  write: () => {},
  decode: () => {
    throw new ConclaveError("BAD_MESSAGE", "This actor does not accept requests.");
  },
};

const errorSchema = v.object({
  code: v.string(),
  message: v.string(),
  details: v.optional(v.record(v.string(), v.unknown()), {}),
});

/** Encodes an error as a response. Details that can't be encoded are left out. */
export function encodeError(thrown: unknown): Uint8Array {
  const { code, message, details } =
    thrown instanceof ConclaveError ? thrown : { code: "ACTOR_FAILED", message: messageOf(thrown), details: {} };
  try {
    return encodeValue({ code, message, details });
  } catch {
    return encodeValue({ code, message, details: {} });
  }
}

export function decodeError(bytes: Uint8Array): ConclaveError {
  try {
    const { code, message, details } = v.parse(errorSchema, decodeUntrusted(bytes), FIRST_ISSUE_ONLY);
    return new ConclaveError(isErrorCode(code) ? code : "ACTOR_FAILED", message, { details });
  } catch (cause) {
    return new ConclaveError("BAD_MESSAGE", "A response could not be decoded.", { cause });
  }
}

/** The address of an actor: `ws://host:port/name`. */
export interface Address {
  /** The address of the process, such as `ws://host:port`, or with a path where several processes share a port. */
  readonly url: string;
  readonly name: string;
}

/** Returns the canonical form of a process's URL. @throws ConclaveError `INVALID_ARGUMENT` */
export function normalizeUrl(text: string): string {
  const url = urlOf(text);
  if (url !== null) return url;
  throw invalidArgument(`"${redact(text)}" is not a WebSocket URL such as ws://127.0.0.1:7101`);
}

export const isUrl = (text: string): boolean => urlOf(text) !== null;

/** @throws ConclaveError `INVALID_ARGUMENT` */
export function parseAddress(text: string): Address {
  const whole = normalizeUrl(text);
  const end = whole.lastIndexOf("/");
  const name = end < whole.indexOf("//") + 2 ? "" : decodeName(whole.slice(end + 1));
  if (name === "" || name.includes("/")) {
    throw invalidArgument(`"${text}" does not end with the name of an actor: ws://host:port/name`);
  }
  return { url: whole.slice(0, end), name };
}

/** Canonical forms that were computed before: there are few URLs, and parsing one is slow. */
const knownUrls = new Map<string, string | null>();
const MAX_KNOWN_URLS = 1_000;

/** The lookbehind keeps the time linear. Without it, a match would be tried from every slash in a run of slashes. */
const TRAILING_SLASHES = /(?<!\/)\/+$/;

function urlOf(text: string): string | null {
  const known = knownUrls.get(text);
  if (known !== undefined) return known;
  // Reject URLs with a password, because the password would have no effect, and URLs appear in errors and events.
  const parsed = URL.canParse(text) && !mayHaveSecret(text) ? new URL(text) : null;
  const isWebSocket = parsed?.protocol === "ws:" || parsed?.protocol === "wss:";
  const path = parsed?.pathname.replace(TRAILING_SLASHES, "");
  const url = isWebSocket ? `${parsed.protocol}//${parsed.host}${path}` : null;
  if (knownUrls.size >= MAX_KNOWN_URLS) knownUrls.clear();
  knownUrls.set(text, url);
  return url;
}

function decodeName(path: string): string {
  try {
    return decodeURIComponent(path);
  } catch {
    return "";
  }
}

/** The header of each tell and ask, before its content. */
export interface Envelope {
  /** The name of the receiving actor. */
  readonly to: string;
  /** The name of the sending actor; "" if the message was not sent by an actor. */
  readonly from: string;
}

const MAX_ACTOR_NAME_LENGTH = 255;

export function writeEnvelope(writer: ByteWriter, { to, from }: Envelope): void {
  writer.shortText(to).shortText(from);
}

/** Reads an envelope; the content follows. @throws RangeError, TypeError if the bytes are not valid */
export function readEnvelope(reader: ByteReader): Envelope {
  const to = reader.internedText();
  const from = reader.internedText();
  if (Math.max(to.length, from.length) > MAX_ACTOR_NAME_LENGTH) throw new RangeError("a name is too long");
  return { to, from };
}
