/** A single node with a backlog of jobs, whose payloads are in a file on the real disk. */

import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { freePorts } from "../../scripts/bench/ports.ts";
import { type ClusterNode, join, saveBackup } from "../../src/index.ts";

export interface Backlog {
  readonly folder: string;
  readonly node: ClusterNode;
  readonly url: string;
  readonly dataDir: string;
  /** The path of the only payload file. */
  readonly payloadFile: string;
}

/** The node has ten jobs of 1,000 bytes in the queue "mails". */
export async function withBacklog(body: (backlog: Backlog) => Promise<void>): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-backlog-"));
  const url = `ws://127.0.0.1:${(await freePorts(1))[0]}`;
  const node = await join({ id: "a", peers: { a: url }, dataDir: folder, diskQuotaBytes: 8 * 2 ** 20, onEvent() {} });
  try {
    await node.client.queue("mails").pushBulk(Array.from({ length: 10 }, (_, i) => ({ data: `${i}`.repeat(1_000) })));
    await saveBackup(node.client, path.join(folder, "first.backup")); // Writes a snapshot.
    const dataDir = path.join(folder, "a");
    const [name = ""] = readdirSync(dataDir).filter((one) => one.startsWith("payloads-"));
    await body({ folder, node, url, dataDir, payloadFile: path.join(dataDir, name) });
  } finally {
    await node.close();
    rmSync(folder, { recursive: true });
  }
}

export function flipBit(file: string, offset: number): void {
  const bytes = readFileSync(file);
  bytes[offset] = (bytes[offset] ?? 0) ^ 1;
  writeFileSync(file, bytes);
}
