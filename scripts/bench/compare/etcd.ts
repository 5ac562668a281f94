/**
 * Three etcd servers with their default options, and a minimal client for their gRPC interface. The package `etcd3` is
 * not used, because the benchmark would then measure that package: it needs more CPU for a call than all three servers.
 */

import { type ClientHttp2Session, connect } from "node:http2";
import { EtcdCluster } from "../etcd-cluster.ts";
import { failed } from "../failure.ts";
import { sleep } from "../leader-changes.ts";
import { LOCK_TTL_MS, type SystemClient } from "../redis/system.ts";
import type { LockService, Store, StoreClient } from "./works.ts";

export async function startEtcd(): Promise<Store & LockService> {
  const cluster = await EtcdCluster.start(3);
  const leader = await cluster.leader(); // A follower would pass each call on to it.
  const open = () => connect(leader).on("error", () => {}); // Its calls fail.
  return {
    name: "3 etcd",
    pids: cluster.pids,
    connectToStore: async () => storeClientOf(open()),
    connect: () => lockClientOf(open()),
    stop: () => cluster.close(),
  };
}

/** The field numbers of the responses in etcd's rpc.proto and kv.proto. */
const [HEADER, ENTRY, SUCCEEDED, REVISION, VALUE] = [1, 2, 2, 3, 5];

const revisionOf = (response: Buffer): number => fieldOf(fieldOf(response, HEADER) as Buffer, REVISION) as number;

function storeClientOf(session: ClientHttp2Session): StoreClient {
  return {
    put: async (key, value) => ({ revision: revisionOf(await call(session, "KV/Put", encode(key, value))) }),
    async get(key) {
      const entry = fieldOf(await call(session, "KV/Range", encode(key)), ENTRY) as Buffer | null;
      return entry && { value: String(fieldOf(entry, VALUE)), revision: fieldOf(entry, REVISION) as number };
    },
    close: async () => session.destroy(),
  };
}

const [EQUAL, CREATE_REVISION] = [0, 1];
const RENEWAL_MS = LOCK_TTL_MS / 3;
const RETRY_MS = 10;
let leases = 0;

/**
 * A lock is a key with the client's lease: a transaction creates it unless it exists, and its revision is the fencing
 * token. The `Mutex` of etcd's Go client and its lock service make the same two writes, and also read a range of keys.
 */
async function lockClientOf(session: ClientHttp2Session): Promise<Pick<SystemClient, "withLock" | "close">> {
  const lease = ++leases;
  await call(session, "Lease/LeaseGrant", encode(LOCK_TTL_MS / 1_000, lease));
  // If a renewal fails, the lease expires, and the next transaction is rejected.
  const renew = () => call(session, "Lease/LeaseKeepAlive", encode(lease)).catch(() => {});
  const renewals = setInterval(renew, RENEWAL_MS);
  return {
    async withLock(name, work) {
      const isFree = encode(EQUAL, CREATE_REVISION, name, null, 0);
      const put = encode(null, encode(name, null, lease));
      const acquire = () => call(session, "KV/Txn", encode(isFree, put));
      let response = await acquire();
      while (fieldOf(response, SUCCEEDED) !== 1) response = await sleep(RETRY_MS).then(acquire);
      await work({ signal: NEVER_ABORTED, fencingToken: revisionOf(response) });
      await call(session, "KV/DeleteRange", encode(name));
    },
    async close() {
      clearInterval(renewals);
      session.destroy();
    },
  };
}

const NEVER_ABORTED = new AbortController().signal;
/** A gRPC message starts with a flag for compression, and its length. */
const PREFIX_BYTES = 5;
const LENGTH_DELIMITED = 2;

/**
 * Returns a Protobuf message, with one character for each byte.
 *
 * @param fields the fields 1, 2, 3 and so on. Each is a number below 128, a text or message of fewer than 128 bytes, or
 * null to leave the field out.
 */
const encode = (...fields: readonly (string | number | null)[]): string =>
  fields
    .map((field, i) => {
      const tag = 8 * (i + 1);
      if (typeof field === "string") return String.fromCharCode(tag + LENGTH_DELIMITED, field.length) + field;
      return field === null ? "" : String.fromCharCode(tag, field);
    })
    .join("");

function call(session: ClientHttp2Session, method: string, message: string): Promise<Buffer> {
  const request = Buffer.from("\0".repeat(PREFIX_BYTES) + message, "latin1");
  request.writeUInt32BE(request.length - PREFIX_BYTES, 1);
  return new Promise((resolve, reject) => {
    const chunks: Buffer[] = [];
    session
      .request({ ":method": "POST", ":path": `/etcdserverpb.${method}`, "content-type": "application/grpc" })
      .on("response", ({ "grpc-message": error }) => error && reject(failed(`etcd has rejected a call: ${error}`)))
      .on("data", (chunk: Buffer) => chunks.push(chunk))
      .on("end", () => {
        if (chunks.length > 0) resolve(Buffer.concat(chunks).subarray(PREFIX_BYTES));
        else reject(failed("etcd has not responded to a call."));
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
