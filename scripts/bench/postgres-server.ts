/**
 * A private PostgreSQL server, and PgBouncer in front of it, for tests and benchmarks. Both listen only on loopback.
 */

import { type ChildProcess, execFile, spawn } from "node:child_process";
import { randomUUID } from "node:crypto";
import { once } from "node:events";
import { existsSync, readdirSync, realpathSync } from "node:fs";
import { chown, mkdtemp, writeFile } from "node:fs/promises";
import * as os from "node:os";
import * as path from "node:path";
import { createInterface } from "node:readline";
import { promisify } from "node:util";
import pg from "pg";
import { freePorts } from "./ports.ts";

const HOST = "127.0.0.1";
const DEBIAN = "/usr/lib/postgresql";
const NOBODY = 65_534;
const IS_ROOT = process.getuid?.() === 0;
const ENVIRONMENT = { PATH: process.env["PATH"], LC_ALL: "C" };
const MAX_LOG_LINES = 200;
/** Selects a major version that `.ci/install --full` has installed, such as "12". */
const SELECTED_VERSION = process.env["CONCLAVE_TEST_POSTGRES"];

/** Returns the path of a program: from the PATH, or from Debian's newest PostgreSQL. */
function findProgram(name: string, debianPackage: string): string {
  const versions = existsSync(DEBIAN) ? readdirSync(DEBIAN).sort((a, b) => Number(b) - Number(a)) : [];
  const onPath = (process.env["PATH"] ?? "").split(path.delimiter);
  const folders = [...onPath, ...versions.map((version) => path.join(DEBIAN, version, "bin")), "/usr/sbin"];
  const file = folders.map((folder) => path.join(folder, name)).find((candidate) => existsSync(candidate));
  if (file !== undefined) return realpathSync(file);
  throw new Error(`${name} is not on the PATH. Install it, for example with "apt install ${debianPackage}".`);
}

/** Returns the path of a program that comes with PostgreSQL, such as `pg_basebackup`. */
function postgresProgram(name: string): string {
  if (SELECTED_VERSION === undefined) return path.join(path.dirname(findProgram("postgres", "postgresql")), name);
  const file = `/opt/postgresql-${SELECTED_VERSION}/bin/${name}`;
  if (existsSync(file)) return file;
  throw new Error(`${file} does not exist. Run ".ci/install --full", or unset CONCLAVE_TEST_POSTGRES.`);
}

/** Returns a command that runs as `nobody` if this process is root, because PostgreSQL and PgBouncer refuse root. */
const withoutRoot = (program: string, args: readonly string[]): [string, string[]] =>
  IS_ROOT
    ? ["setpriv", [`--reuid=${NOBODY}`, `--regid=${NOBODY}`, "--clear-groups", program, ...args]]
    : [program, [...args]];

/**
 * A shell script that waits until its standard input closes. Then it ends the server whose process id is in the file
 * $2, and removes the folder $1.
 */
const CLEAN_UP = `read -r _
if [ -f "$1/$2" ] && read -r pid < "$1/$2" && kill -QUIT "$pid"; then
  kill -CONT "$pid"
  for _ in $(seq 100); do [ -f "$1/$2" ] && kill -0 "$pid" && sleep 0.1; done
fi
rm -rf "$1" || { sleep 1; rm -rf "$1"; }`;

/** A server process with a temporary folder. A shell removes both when this process ends, even if it is killed. */
class Server {
  readonly folder: string;
  readonly port: number;
  readonly log: string[] = [];
  readonly #cleaner: ChildProcess;
  #child: ChildProcess | null = null;

  private constructor(folder: string, port: number, pidFile: string) {
    this.folder = folder;
    this.port = port;
    const args = ["-c", CLEAN_UP, "sh", folder, pidFile];
    this.#cleaner = spawn("sh", args, { stdio: ["pipe", "ignore", "ignore"], detached: true });
  }

  static async create(pidFile: string): Promise<Server> {
    const [port = 0] = await freePorts(1);
    const folder = await mkdtemp(path.join(os.tmpdir(), "conclave-postgres-"));
    if (IS_ROOT) await chown(folder, NOBODY, NOBODY);
    return new Server(folder, port, pidFile);
  }

  get pid(): number | undefined {
    return this.#child?.pid;
  }

  /** Writes a file that the server can read, and returns its path. */
  async write(name: string, text: string): Promise<string> {
    const file = path.join(this.folder, name);
    await writeFile(file, text);
    if (IS_ROOT) await chown(file, NOBODY, NOBODY);
    return file;
  }

  /** Resolves when the program logs a line that matches `ready`. */
  start(program: string, args: readonly string[], ready: RegExp): Promise<void> {
    if (this.#child !== null) throw new Error(`${program} is already running`);
    const options = { cwd: this.folder, env: ENVIRONMENT };
    const child = spawn(...withoutRoot(program, args), { ...options, stdio: ["ignore", "ignore", "pipe"] });
    this.#child = child;
    return new Promise((resolve, reject) => {
      createInterface({ input: child.stderr }).on("line", (line) => {
        if (this.log.push(line) > MAX_LOG_LINES) this.log.shift();
        if (ready.test(line)) resolve();
      });
      child.once("error", reject);
      child.once("close", () => {
        this.#child = null;
        reject(new Error(`${program} has ended:\n${this.log.join("\n")}`));
      });
    });
  }

  async stop(signal: NodeJS.Signals): Promise<void> {
    if (this.#child === null) return;
    const ended = once(this.#child, "close");
    this.#child.kill(signal);
    this.#child.kill("SIGCONT");
    await ended;
  }

  async close(): Promise<void> {
    await this.stop("SIGQUIT");
    if (this.#cleaner.exitCode !== null) return;
    const ended = once(this.#cleaner, "exit");
    this.#cleaner.stdin?.end();
    await ended;
  }

  /** Removes the server if `setUp` fails. */
  async setUp(setUp: () => Promise<void>): Promise<void> {
    try {
      await setUp();
    } catch (error) {
      await this.close();
      throw error;
    }
  }
}

/** `fast` ends all sessions and writes a checkpoint. After `immediate`, the next start recovers as after a crash. */
export type StopMode = "fast" | "immediate";

/** PgBouncer in transaction mode. */
export interface PgBouncer extends AsyncDisposable {
  /** Connects as the superuser. */
  readonly url: string;
  close(): Promise<void>;
}

export class PostgresServer implements AsyncDisposable {
  readonly #server: Server;
  readonly #settings: Readonly<Record<string, string>>;
  readonly #password: string;
  readonly #bouncers: Server[] = [];

  private constructor(server: Server, settings: Readonly<Record<string, string>>, password: string = randomUUID()) {
    this.#server = server;
    this.#password = password;
    this.#settings = settings;
  }

  /** Creates a database and starts its server. @param settings replace the defaults of PostgreSQL */
  static async start(settings: Readonly<Record<string, string>> = {}): Promise<PostgresServer> {
    const initdb = postgresProgram("initdb");
    const server = await Server.create("data/postmaster.pid");
    const postgres = new PostgresServer(server, settings);
    await server.setUp(async () => {
      const passwordFile = await server.write("password", postgres.#password);
      const args = ["--username=postgres", `--pwfile=${passwordFile}`, "--auth=scram-sha-256", "--encoding=UTF8"];
      const command = withoutRoot(initdb, [...args, "--no-sync", postgres.dataDir]);
      await promisify(execFile)(...command, { cwd: server.folder, env: ENVIRONMENT });
      await postgres.start();
      const version = await postgres.version();
      if (SELECTED_VERSION !== undefined && !version.startsWith(`PostgreSQL ${SELECTED_VERSION}.`)) {
        throw new Error(`CONCLAVE_TEST_POSTGRES is ${SELECTED_VERSION}, but the server is ${version}.`);
      }
    });
    return postgres;
  }

  /** Connects as the superuser, with a password. */
  get url(): string {
    return this.#urlOf(this.#server);
  }

  get port(): number {
    return this.#server.port;
  }

  get dataDir(): string {
    return path.join(this.#server.folder, "data");
  }

  /** The id of the server's main process, while it runs. */
  get pid(): number | undefined {
    return this.#server.pid;
  }

  /** The last lines that the server has logged. */
  get log(): readonly string[] {
    return this.#server.log;
  }

  #urlOf({ port }: Server): string {
    return `postgres://postgres:${this.#password}@${HOST}:${port}/postgres`;
  }

  /** Runs SQL as the superuser, on a new connection. Returns the rows of the last statement. */
  async sql<Row = Record<string, unknown>>(text: string, values: unknown[] = []): Promise<Row[]> {
    const client = new pg.Client(this.url);
    client.on("error", () => {}); // The query fails too.
    await client.connect();
    try {
      return [await client.query(text, values)].flat().at(-1)?.rows ?? [];
    } finally {
      await client.end();
    }
  }

  /** Returns a text such as "PostgreSQL 15.18". */
  async version(): Promise<string> {
    const [row] = await this.sql<{ server_version: string }>("show server_version");
    return `PostgreSQL ${row?.server_version.split(" ")[0]}`;
  }

  /** Starts the stopped server on the same port. Resolves when it accepts connections. */
  start(): Promise<void> {
    // `.ci/install` does not install LLVM, which `jit` needs.
    const own = { listen_addresses: HOST, port: `${this.port}`, unix_socket_directories: "", jit: "off" };
    const settings = Object.entries({ ...own, ...this.#settings }).map(([name, value]) => `--${name}=${value}`);
    return this.#server.start(postgresProgram("postgres"), ["-D", this.dataDir, ...settings], /ready to accept/);
  }

  stop(mode: StopMode = "fast"): Promise<void> {
    return this.#server.stop(mode === "fast" ? "SIGINT" : "SIGQUIT");
  }

  async restart(mode: StopMode = "fast"): Promise<void> {
    await this.stop(mode);
    await this.start();
  }

  /**
   * Copies this server, and starts the copy as its standby.
   *
   * @param url the URL of this server, or of a proxy for it
   */
  async startStandby(url: string): Promise<PostgresServer> {
    const server = await Server.create("data/postmaster.pid");
    const standby = new PostgresServer(server, this.#settings, this.#password);
    await server.setUp(async () => {
      const args = [`--dbname=${url}`, `--pgdata=${standby.dataDir}`, "--write-recovery-conf", "--checkpoint=fast"];
      const command = withoutRoot(postgresProgram("pg_basebackup"), [...args, "--no-sync"]);
      await promisify(execFile)(...command, { cwd: server.folder, env: ENVIRONMENT });
      await standby.start();
    });
    return standby;
  }

  /**
   * Starts PgBouncer in transaction mode. It ends with this server at the latest.
   *
   * @param databases more lines for the section `[databases]`
   */
  async startPgBouncer(settings: Readonly<Record<string, string>> = {}, databases: string[] = []): Promise<PgBouncer> {
    const program = findProgram("pgbouncer", "pgbouncer");
    const server = await Server.create("pgbouncer.pid");
    this.#bouncers.push(server);
    await server.setUp(async () => {
      const all = {
        listen_addr: HOST,
        listen_port: server.port,
        unix_socket_dir: "",
        pidfile: "pgbouncer.pid",
        pool_mode: "transaction",
        auth_type: "scram-sha-256",
        auth_file: await server.write("users", `"postgres" "${this.#password}"\n`),
        ...settings,
      };
      const lines = Object.entries(all).map(([name, value]) => `${name} = ${value}`);
      const text = [
        "[databases]",
        ...databases,
        `* = host=${HOST} port=${this.port}`,
        "[pgbouncer]",
        ...lines,
        "",
      ].join("\n");
      await server.start(program, [await server.write("pgbouncer.ini", text)], /process up/);
    });
    const close = (): Promise<void> => server.close();
    return { url: this.#urlOf(server), close, [Symbol.asyncDispose]: close };
  }

  /** Stops the server, and removes its files. */
  async close(): Promise<void> {
    await Promise.all([...this.#bouncers, this.#server].map((server) => server.close()));
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}
