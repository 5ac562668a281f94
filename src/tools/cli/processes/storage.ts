/**
 * Connects a command to the node of a program that keeps its data on one host or in PostgreSQL. This is apart from
 * `connect.ts`, because only such a command may have to run a node itself.
 */

import { postgres } from "../../../backends/postgres/index.ts";
import { invalidArgument } from "../../../base/errors.ts";
import { MAX_VALUE_BYTES } from "../../../base/limits.ts";
import type { Client } from "../../../client.ts";
import type { Config } from "../../../config/index.ts";
import { DEFAULT_DATA_DIR } from "../../../join/data-dir.ts";
import { HostFolder } from "../../../join/one-host/folder.ts";
import { joinAsCommand } from "../../../join/one-host/join.ts";
import { sharedConfigOf } from "../../../join/takeover/node.ts";

export interface StorageValues {
  readonly postgres?: string | undefined;
  readonly schema?: string | undefined;
  readonly dataDir?: string | undefined;
}

/** Returns null if the options name no storage, and the default data directory does not exist. */
export async function connectToStorage(values: StorageValues): Promise<{ client: Client; config: Config } | null> {
  const { postgres: url, schema, dataDir } = values;
  // The command does not know the limit of the program, and must not reject its values while it runs the node.
  const options = { command: true, thread: false, maxValueBytes: MAX_VALUE_BYTES } as const;
  const config = sharedConfigOf(options);
  if (url !== undefined) {
    const storage = postgres(url, { schema });
    return { client: (await storage.join({ storage, ...options })).client, config };
  }
  if (schema !== undefined) throw invalidArgument("--schema needs --postgres.");
  const folder = await HostFolder.find(dataDir ?? DEFAULT_DATA_DIR);
  if (dataDir === undefined && !(await folder.exists())) return null;
  return { client: await joinAsCommand(folder, options), config };
}
