/** Starts nodes whose jobs have their payloads in files, and finds or damages these payloads. */

import * as assert from "uvu/assert";
import type { Client, FixedHostsOptions, Queue } from "../../src/index.ts";
import type { NodeEvent } from "../../src/server/index.ts";
import type { MemoryDisk } from "../../src/tools/testing/memory-disk.ts";
import { type Nodes, urlOf } from "../support/nodes.ts";
import { sleep } from "../support/virtual-time.ts";

export const MAX_LOG_BYTES = 64 * 1024;
export const THREE = ["n1", "n2", "n3"];

export const dataOf = (number: number, length = 1_000): string => `data of ${number};`.padEnd(length, "x");
export const range = (length: number): number[] => Array.from({ length }, (_, i) => i);
export const diskOf = (hosts: Nodes, host: string): MemoryDisk => hosts.disks.get(host) as MemoryDisk;
export const filesOf = (disk: MemoryDisk): string[] => disk.paths().filter((path) => path.includes("payloads-"));
export const bytesOf = (disk: MemoryDisk): number =>
  filesOf(disk).reduce((sum, path) => sum + disk.bytesOf(path).length, 0);

/** Starts nodes that write a payload file for every 32 KiB. Returns their events. */
export async function start(hosts: Nodes, ids: readonly string[], config: object = {}): Promise<NodeEvent[]> {
  const events: NodeEvent[] = [];
  await hosts.found(ids, { ...optionsOf(ids, config), onEvent: (event) => events.push(event) });
  return events;
}

export const optionsOf = (ids: readonly string[], config: object = {}): Partial<FixedHostsOptions> => ({
  config: {
    cluster: "conclave",
    nodes: ids.map((id) => ({ id, url: urlOf(id) })),
    limits: { maxLogBytes: MAX_LOG_BYTES },
    ...config,
  },
});

/** Adds jobs with one attempt. On each host, at least the first half of them is then in files. */
export async function fill(client: Client, count = 100): Promise<Queue<string>> {
  const queue = client.queue<string>("q", { defaultJobOptions: { attempts: 1, removeOnComplete: true } });
  for (const i of range(count)) await queue.push(dataOf(i), { id: `${i}` });
  await sleep(1_000);
  return queue;
}

/** Runs jobs, and checks that each of these arrives once, with its own data. */
export async function drain(queue: Queue<string>, numbers: readonly number[]): Promise<void> {
  const taken: (readonly [string, string, number])[] = [];
  for (const _ of numbers) {
    const job = await queue.take({ signal: AbortSignal.timeout(30_000) });
    taken.push([job.id, job.data, job.attempt]);
    await job.ack();
  }
  taken.sort(([a], [b]) => Number(a) - Number(b));
  assert.equal(
    taken,
    numbers.map((i) => [`${i}`, dataOf(i), 1]),
  );
}

/** Returns the file with the data of a job, and the offset of that data. */
export function find(disk: MemoryDisk, number: number): readonly [path: string, offset: number] | undefined {
  const offsetIn = (path: string): number => Buffer.from(disk.bytesOf(path)).indexOf(dataOf(number));
  return filesOf(disk)
    .map((path) => [path, offsetIn(path)] as const)
    .find(([, offset]) => offset >= 0);
}

export function damage(disk: MemoryDisk, number: number): void {
  const [path, offset] = find(disk, number) ?? assert.unreachable(`job ${number} is in no file`) ?? ["", 0];
  disk.flipBit(path, 8 * (offset + 500));
}
