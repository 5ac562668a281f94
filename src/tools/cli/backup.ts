/** `conclave backup`: saves backups, tests a restore of each, and removes old ones; once, or repeatedly. */

import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { open } from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import { type Command, InvalidArgumentError } from "commander";
import { saveBackup, testRestore } from "../../backup.ts";
import { invalidArgument, messageOf } from "../../platform/errors.ts";
import { sleep } from "../../platform/runtime/abort.ts";
import { realEnvironment } from "../../platform/runtime/real-environment.ts";
import type { VerifiedBackup } from "../../storage/index.ts";
import { CONFIG_OPTION, connectByOptions, URL_OPTION } from "./processes/cluster.ts";
import { exitCodeOf, integer, onStop } from "./processes/command.ts";
import { LOG_FORMAT_OPTION, LOG_LEVEL_OPTION, logger } from "./processes/server.ts";

export const define = (command: Command) =>
  command
    .description(
      "Saves all data of the cluster in a file, and loads the file into memory to test a restore. To restore a " +
        'backup, use "node --restore FILE".',
    )
    .option(
      "--to <dir>",
      "save the backup in this folder, as CLUSTER-TIME.backup; each cluster needs a folder of its own",
    )
    .option("--keep <n>", "then remove all but the newest N backups; by default none is removed", integer(1, 1_000_000))
    .option(
      "--exec <command>",
      "pass the backup to the standard input of a shell command instead, for example " +
        `'aws s3 cp - "s3://backups/$(date +%FT%T).backup"'`,
    )
    .option(
      "--every <time>",
      "repeat this until the process is stopped: every 30m, 6h or 1d, and a minute after a failure. Without it, " +
        "the exit code is 1 after a failure",
      parseInterval,
    )
    .addOption(URL_OPTION)
    .addOption(CONFIG_OPTION)
    .addOption(LOG_FORMAT_OPTION)
    .addOption(LOG_LEVEL_OPTION);

const UNIT_MS: Readonly<Record<string, number>> = { s: 1_000, m: 60_000, h: 3_600_000, d: 86_400_000 };
const RETRY_MS = 60_000;
/** The name of a backup until its restore was tested. The next backup replaces one that failed the test. */
const UNTESTED = "untested.backup";
/** The end of a backup's name, after the name of the cluster. */
const TIME_AND_ENDING = /^\d{4}-\d\d-\d\dT[\d.-]+Z\.backup$/;

const { clock, disk } = realEnvironment;

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const { to, exec, keep = Infinity, every: everyMs = null } = values;
  if ((to === undefined) === (exec === undefined)) throw invalidArgument("Use either --to or --exec.");
  if (to === undefined && values.keep !== undefined) throw invalidArgument("--keep needs --to.");
  const onEvent = logger("backup", values);
  const folder = to ?? mkdtempSync(path.join(os.tmpdir(), "conclave-backup-"));
  if (to === undefined) process.on("exit", () => rmSync(folder, { recursive: true }));
  onStop((reason) => process.exit(exitCodeOf(reason)));

  const backUp = async (): Promise<boolean> => {
    try {
      const untested = path.join(folder, UNTESTED);
      const { cluster, index, bytes } = await save(values, untested);
      const isRestored = await testRestore(untested, index);
      const file = exec === undefined ? await keepNewest(folder, cluster, keep) : await pipeTo(exec, untested);
      onEvent({ type: "backup-saved", file, index, bytes, isRestored });
      return true;
    } catch (error) {
      const code = error instanceof Error && "code" in error ? String(error.code) : "BACKUP_FAILED";
      onEvent({ type: "failed", code, error: messageOf(error) });
      return false;
    }
  };
  for (;;) {
    const isSaved = await backUp();
    if (everyMs === null) process.exit(isSaved ? 0 : 1);
    const delayMs = isSaved ? everyMs : Math.min(everyMs, RETRY_MS);
    await sleep(clock, delayMs);
  }
}

/** @returns milliseconds */
function parseInterval(text: string): number {
  const [, count, unit = ""] = /^([1-9]\d{0,5})([smhd])$/.exec(text) ?? [];
  if (count === undefined) throw new InvalidArgumentError("Use a time such as 30m, 6h or 1d.");
  return Number(count) * (UNIT_MS[unit] ?? 0);
}

async function save(options: Parameters<typeof connectByOptions>[0], file: string): Promise<VerifiedBackup> {
  await disk.makeFolder(path.dirname(file));
  const { client } = await connectByOptions(options);
  try {
    return await saveBackup(client, file);
  } finally {
    await client.close();
  }
}

/** Gives the tested backup its name, and then removes old ones of the cluster. @returns the new file */
async function keepNewest(folder: string, cluster: string, count: number): Promise<string> {
  const prefix = `${cluster}-`;
  const newest = `${prefix}${new Date().toISOString().replaceAll(":", "-")}.backup`;
  const file = path.join(folder, newest);
  await disk.rename(path.join(folder, UNTESTED), file);
  await disk.syncFolder(folder);
  // If the clock was wrong before, older backups can have later times.
  const older = (await disk.list(folder)).filter(
    (name) => name !== newest && name.startsWith(prefix) && TIME_AND_ENDING.test(name.slice(prefix.length)),
  );
  for (const name of [...older, newest].slice(0, -count)) await disk.remove(path.join(folder, name));
  return file;
}

/** Runs a shell command with the file as standard input. @returns the command @throws Error if it fails */
async function pipeTo(command: string, file: string): Promise<string> {
  const input = await open(file);
  try {
    const child = spawn(command, { shell: true, stdio: [input.fd, "inherit", "inherit"] });
    const [code, signal] = await once(child, "exit");
    if (code === 0) return command;
    throw new Error(`The command "${command}" has ended with ${signal ?? `exit code ${code}`}.`);
  } finally {
    await input.close();
  }
}
