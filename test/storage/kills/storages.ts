/** The kinds of `Disk` on which a node can be killed and started again. */

import { EventEmitter } from "node:events";
import { mkdtempSync } from "node:fs";
import pg from "pg";
import * as assert from "uvu/assert";
import { TableDisk } from "../../../src/backends/postgres/disk.ts";
import { type DriverClient, openDriver, type Statement } from "../../../src/backends/postgres/driver.ts";
import { Epoch } from "../../../src/backends/postgres/epoch.ts";
import { postgres } from "../../../src/backends/postgres/index.ts";
import { PostgresTables } from "../../../src/backends/postgres/tables.ts";
import type { Disk } from "../../../src/base/environment.ts";
import type { StorageOptions } from "../../../src/index.ts";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { MemoryDisk } from "../../../src/tools/testing/memory-disk.ts";
import { MemoryDatabase, textOf } from "../../backends/postgres/simulation/database.ts";
import type { PostgresServer } from "../../support/postgres.ts";
import { sleep } from "../../support/virtual-time.ts";
import type { KillableProcess } from "./process.ts";

export interface TestStorage {
  /** The disk of the host. It has the backups, and the files of the node unless they are in `database`. */
  disk: Disk;
  readonly folder: string;
  readonly database?: {
    storageOf(process: KillableProcess): StorageOptions["storage"];
    /** Runs the remedy of `DATA_ROLLED_BACK`. */
    recover(): unknown;
  };
  afterKill?(): void;
  /** Gives access to the files of the node, which must not run. */
  withFiles<T>(use: (disk: Disk, folder: string) => Promise<T>): Promise<T>;
}

type Loss = (disk: MemoryDisk) => MemoryDisk;

/** The unflushed changes that a kill can lose. The tests of each file format also try every torn byte. */
export const LOSSES = {
  nothing: (disk) => disk.kill(),
  "all unflushed changes": (disk) => disk.crash(),
  "unflushed bytes": (disk) => disk.crash({ namesKept: disk.unsyncedNames, tail: "zeros" }),
  "unflushed names": (disk) => disk.crash({ bytesKept: disk.unsyncedBytes }),
  "a part of the unflushed changes": (disk) =>
    disk.crash({
      namesKept: Math.ceil(disk.unsyncedNames / 2),
      bytesKept: Math.min(30, disk.unsyncedBytes),
      tail: "garbage",
    }),
} satisfies Record<string, Loss>;

/** @param losses are used in turns */
export function inMemory(...losses: readonly Loss[]): TestStorage {
  let kills = 0;
  const storage = {
    disk: new MemoryDisk(["/data"]),
    folder: "/data",
    afterKill: (): void => {
      storage.disk = (losses[kills++ % losses.length] ?? LOSSES.nothing)(storage.disk);
    },
    withFiles: <T>(use: (disk: Disk, folder: string) => Promise<T>): Promise<T> => use(storage.disk, "/data/n1"),
  };
  return storage;
}

export function inFiles(disk: Disk, root: string): TestStorage {
  const folder = mkdtempSync(`${root}/data-`);
  return { disk, folder, withFiles: (use) => use(disk, `${folder}/n1`) };
}

let lastId = 0;

/** The disk of the PostgreSQL backend, with tables in memory. Its files only grow, and can't be truncated. */
export function inMemoryTables(database = new MemoryDatabase()): TestStorage {
  class Client extends EventEmitter {
    readonly processID = ++lastId;
    connect = async () => database.sessions.set(this.processID, () => {});
    end = async () => database.sessions.delete(this.processID);
    query = async (statement: Statement, values: unknown[] = []) => {
      await sleep(1);
      return { rows: await database.execute(textOf(statement), values, this.processID) };
    };
  }
  return inTables({ Client, options: {}, totalCount: 0 }, "conclave", () => database.recover());
}

export function inPostgres(server: PostgresServer): TestStorage {
  const schema = `kills_${++lastId}`;
  const pool = { Client: pg.Client, options: { connectionString: server.url }, totalCount: 0 };
  return inTables(pool, schema, () => server.sql(`UPDATE ${schema}.cluster SET status = 'recover'`));
}

interface TestPool {
  readonly Client: new (settings: object) => DriverClient;
  readonly options: object;
  readonly totalCount: number;
}

function inTables(pool: TestPool, schema: string, recover: () => unknown): TestStorage {
  const storageOf = (process: KillableProcess): StorageOptions["storage"] => {
    class Client extends pool.Client {
      constructor(settings: object) {
        super(settings);
        process.useConnection(this);
      }
    }
    const killable = { ...pool, Client };
    return postgres(killable, { schema });
  };
  const withFiles: TestStorage["withFiles"] = async (use) => {
    const { clock, random } = realEnvironment;
    const tables = new PostgresTables(await openDriver(pool), schema, realEnvironment);
    if (!(await tables.exist())) await tables.create();
    const seen = await tables.readCluster(null, null);
    const epoch = seen && (await Epoch.acquire(tables, clock, seen, random.id(), new AbortController().signal));
    assert.ok(epoch);
    try {
      return await use(await TableDisk.open(epoch, clock), "files");
    } finally {
      await epoch.release();
      await tables.connection.close();
    }
  };
  return { disk: new MemoryDisk(["/data"]), folder: "/data", database: { storageOf, recover }, withFiles };
}
