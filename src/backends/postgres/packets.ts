/** The packets of a link through the database, and their encoding. Release 0.1.0 reads and writes the same bytes. */

import { ByteReader, ByteWriter } from "../../base/codec/bytes.ts";

/** The content of a row, or of the payload of a notification. */
export interface Packet {
  readonly sender: string;
  /** The number that the connecting side has given to the link. */
  readonly link: number;
  /** Counts from 0 for each link and direction. */
  readonly number: number;
  readonly messages: readonly Uint8Array[];
  /** Set in the final packet of a link. */
  readonly closing: { readonly code: number; readonly reason: string } | null;
  /** Empty in all packets but one: see `Payloads`. It has the place of the reason, so a final packet has none. */
  readonly publicKey: string;
}

/** The valid addresses. A response to any other string could make PostgreSQL reject the whole statement. */
const IS_ADDRESS = /^[\w-]{1,63}$/;

export function encodePacket({ sender, link, number, messages, closing, publicKey }: Packet): Uint8Array {
  const writer = new ByteWriter().text(sender).u32(link).u53(number);
  writer.u16(closing?.code ?? 0).text(closing?.reason ?? publicKey);
  for (const message of messages) writer.bytes(message);
  return writer.finish();
}

/** Returns null for bytes that no endpoint has written. */
export function decodePacket(bytes: Uint8Array): Packet | null {
  try {
    const reader = new ByteReader(bytes);
    const sender = reader.text();
    const link = reader.u32();
    const number = reader.u53();
    const code = reader.u16();
    const text = reader.text();
    const messages: Uint8Array[] = [];
    while (reader.remaining > 0) messages.push(reader.bytes());
    const closing = code === 0 ? null : { code, reason: text };
    return IS_ADDRESS.test(sender) ? { sender, link, number, messages, closing, publicKey: closing ? "" : text } : null;
  } catch {
    return null;
  }
}
