/** A request to the topics as its four parts on the wire, so that a test can send what no client would send. */

import { ByteReader } from "../../../src/base/codec/bytes.ts";
import { REQUEST_TYPES, topicsProtocol } from "../../../src/features/topics/encoding.ts";
import type { TopicRequestType } from "../../../src/features/topics/protocol.ts";
import type { Protocol } from "../../../src/transport/actor-system/index.ts";

export interface RawRequest {
  readonly type: TopicRequestType;
  readonly name: string;
  readonly detail: string;
  readonly value: Uint8Array;
}

export const rawTopicsProtocol: Protocol<RawRequest, number> = {
  // Rights and classes of traffic depend only on the type.
  ...(topicsProtocol as Protocol<unknown, number>),
  message: {
    write: (writer, { type, name, detail, value }) => {
      writer.u8(REQUEST_TYPES.indexOf(type)).shortText(name).shortText(detail).raw(value);
    },
    decode: (bytes) => {
      const reader = new ByteReader(bytes);
      const type = REQUEST_TYPES[reader.u8()];
      if (type === undefined) throw new RangeError("the type is unknown");
      return { type, name: reader.shortText(), detail: reader.shortText(), value: reader.raw(reader.remaining) };
    },
  },
};
