/** A PostgreSQL in memory and in virtual time. It knows the statements of `tables.ts`, each by a part of its text. */

import type { Row } from "../../../../src/adapters/postgres/pool.ts";
import { sleep } from "../../../support/virtual-time.ts";

const createTables = (nowMs: number) => ({
  cluster: {
    writes: 0,
    epoch: 0,
    holder: null as unknown,
    url: null as unknown,
    status: "running",
    writtenMs: nowMs,
    founded_ms: nowMs,
  },
  epochs: [] as { readonly epoch: number; readonly holder: unknown; readonly lastIndex: number }[],
  files: new Map<unknown, { name: unknown; bytes: Buffer }>(),
});
type Tables = ReturnType<typeof createTables>;

/** The kinds of writes, with the text by which they are known. */
const TEXTS = {
  acquire: "epoch = epoch + 1",
  begin: "status = 'running',",
  publish: "url = $5",
  release: "holder = NULL",
  create: "files SELECT $5",
  append: "blocks SELECT $5",
  rename: "SET name = CASE",
  delete: "blocks USING",
  renew: "WITH fence",
  mark: "SET status = 'rolled-back'",
};
export type Kind = keyof typeof TEXTS;

export const kindOf = (text: string): Kind | undefined =>
  (Object.keys(TEXTS) as Kind[]).find((kind) => text.includes(TEXTS[kind]));

function change({ cluster, epochs, files }: Tables, kind: Kind, [a, b, c]: unknown[], nowMs: number): void {
  Object.assign(
    cluster,
    kind === "mark" ? { status: "rolled-back" } : { writes: cluster.writes + 1, writtenMs: nowMs },
  );
  if (kind === "acquire") Object.assign(cluster, { epoch: cluster.epoch + 1, holder: a, url: null });
  if (kind === "release") Object.assign(cluster, { holder: null, url: null });
  if (kind === "publish") cluster.url = a;
  if (kind === "begin") {
    if (cluster.status === "recover") Object.assign(cluster, { status: "running", founded_ms: nowMs });
    epochs.push({ epoch: cluster.epoch, holder: cluster.holder, lastIndex: Number(a) });
  }
  if (kind === "create") files.set(a, { name: b, bytes: Buffer.alloc(0) });
  const file = files.get(a);
  if (file === undefined) return;
  if (kind === "append") file.bytes = Buffer.concat([file.bytes, c as Uint8Array]);
  if (kind === "rename") for (const one of files.values()) if (one.name === b) one.name = null;
  if (kind === "rename") file.name = b;
  if (kind === "delete") file.bytes = file.bytes.subarray(0, Number(b));
  if (kind === "delete" && b === 0) files.delete(a);
}

export class MemoryDatabase {
  readonly #foundedMs = Date.now();
  tables = createTables(this.#foundedMs);
  /** The writes so far, oldest first. */
  readonly commits: { readonly kind: Kind; redo(): void }[] = [];
  /** For this time a write locks the row, and can't be seen. */
  commitMs = 0;
  clockOffsetMs = 0;
  /** How fast files are read. */
  bytesPerMs = Number.POSITIVE_INFINITY;
  #writing: Promise<unknown> = Promise.resolve();

  /** Keeps the first `count` commits, and returns the kinds of the others. */
  goBackTo(count: number): Kind[] {
    const lost = this.commits.splice(count).map(({ kind }) => kind);
    this.tables = createTables(this.#foundedMs);
    for (const { redo } of this.commits) redo();
    return lost;
  }

  /** Runs the remedy of `DATA_ROLLED_BACK`. */
  recover(): void {
    const redo = (): void => void Object.assign(this.tables.cluster, { status: "recover" });
    redo();
    this.commits.push({ kind: "mark", redo });
  }

  async execute(text: string, values: unknown[]): Promise<Row[]> {
    const kind = kindOf(text);
    if (kind === undefined) return this.#read(text, values);
    const written = this.#writing.then(() => this.#write(kind, values));
    this.#writing = written;
    return written;
  }

  async #write(kind: Kind, values: unknown[]): Promise<Row[]> {
    const nowMs = Date.now() + this.clockOffsetMs;
    const matches = (): boolean => {
      const { writes, epoch, holder, status, founded_ms } = this.tables.cluster;
      if (kind === "mark") return status === "running" && founded_ms < Number(values[4]);
      return [writes, epoch, holder, status].every((value, i) => value === values[i]);
    };
    if (this.commitMs > 0 && matches()) await sleep(this.commitMs);
    if (!matches()) return [];
    const redo = (): void => change(this.tables, kind, values.slice(4), nowMs);
    redo();
    this.commits.push({ kind, redo });
    return [{}];
  }

  async #read(text: string, [a, b, id, start, end]: unknown[]): Promise<Row[]> {
    const { cluster, epochs, files } = this.tables;
    if (text.includes("SELECT version")) return [{ version: 1, key: "none" }];
    if (text.includes("idle_ms")) {
      const later = epochs.filter(({ epoch }) => epoch > Number(a)).map(({ lastIndex }) => lastIndex);
      const idle_ms = Date.now() + this.clockOffsetMs - cluster.writtenMs;
      const holders = epochs.filter(({ holder }) => holder === b).length;
      return [{ ...cluster, idle_ms, holders, start_index: later.length === 0 ? null : Math.min(...later) }];
    }
    if (!text.includes("writes >= $1") || cluster.writes < Number(a) || cluster.holder !== b) return [];
    if (text.includes("AS bytes")) {
      const bytes = files.get(id)?.bytes.subarray(Number(start), Number(end)) ?? Buffer.alloc(0);
      await sleep(bytes.length / this.bytesPerMs);
      return [{ bytes: bytes.toString("base64") }];
    }
    return [{ id: null }, ...[...files].map(([id, { name, bytes }]) => ({ id, name, size: bytes.length }))];
  }
}
