/**
 * Three etcd with their default options, and the least that a client of their gRPC interface can do. With the package
 * `etcd3`, the benchmark would measure that package: it needs more CPU for a call than all three servers.
 */

import { type ClientHttp2Session, connect } from "node:http2";
import { EtcdCluster } from "../etcd-cluster.ts";
import { failed } from "../failure.ts";
import type { Store, StoreClient } from "./works.ts";

export async function startEtcd(): Promise<Store> {
  const cluster = await EtcdCluster.start(3);
  const leader = await cluster.leader(); // A follower would pass each call on to it.
  return {
    name: "3 etcd",
    pids: cluster.pids,
    connectToStore: async () => clientOf(connect(leader)),
    stop: () => cluster.close(),
  };
}

/** The numbers of the fields in etcd's rpc.proto and kv.proto. */
const [HEADER, ENTRY, REVISION, VALUE] = [1, 2, 3, 5];

function clientOf(session: ClientHttp2Session): StoreClient {
  session.on("error", () => {}); // Its calls fail.
  return {
    put: async (key, value) => ({
      revision: fieldOf(fieldOf(await call(session, "Put", key, value), HEADER) as Buffer, REVISION) as number,
    }),
    async get(key) {
      const entry = fieldOf(await call(session, "Range", key), ENTRY) as Buffer | null;
      return entry && { value: String(fieldOf(entry, VALUE)), revision: fieldOf(entry, REVISION) as number };
    },
    close: async () => session.destroy(),
  };
}

/** A gRPC message starts with a flag for compression, and its length. */
const PREFIX_BYTES = 5;
const LENGTH_DELIMITED = 2;

/** @param fields are the first fields of the request: ASCII, and shorter than 128 bytes */
function call(session: ClientHttp2Session, method: string, ...fields: readonly string[]): Promise<Buffer> {
  const message = fields.map((text, i) => String.fromCharCode(8 * (i + 1) + LENGTH_DELIMITED, text.length) + text);
  const request = Buffer.from("\0".repeat(PREFIX_BYTES) + message.join(""), "latin1");
  request.writeUInt32BE(request.length - PREFIX_BYTES, 1);
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    session
      .request({ ":method": "POST", ":path": `/etcdserverpb.KV/${method}`, "content-type": "application/grpc" })
      .on("response", ({ "grpc-message": error }) => error && reject(failed(`etcd has rejected a call: ${error}`)))
      .on("data", (chunk: Buffer) => chunks.push(chunk))
      .on("end", () => {
        if (chunks.length > 0) resolve(Buffer.concat(chunks).subarray(PREFIX_BYTES));
        else reject(failed("etcd has not answered a call."));
      })
      .on("error", reject)
      .end(request);
  });
}

/** Returns a field of a Protobuf message that has only integers and bytes, or null. */
function fieldOf(message: Buffer, field: number): Buffer | number | null {
  let at = 0;
  const readVarint = (): number => {
    const byte = message[at++] ?? 0;
    return byte < 128 ? byte : byte - 128 + 128 * readVarint();
  };
  while (at < message.length) {
    const [tag, number] = [readVarint(), readVarint()];
    const start = at;
    const hasBytes = tag % 8 === LENGTH_DELIMITED;
    if (hasBytes) at += number;
    if (tag >> 3 === field) return hasBytes ? message.subarray(start, at) : number;
  }
  return null;
}
