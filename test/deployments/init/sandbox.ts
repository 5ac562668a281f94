/**
 * A host for container engines and service managers: namespaces with their own network, mounts, processes, cgroups and
 * `/var/lib`. When the test ends, even by SIGKILL, all of it is removed.
 */

import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { run } from "../project.ts";

/** The address of the sandbox, on its bridge `lan`. */
export const ADDRESS = "10.0.0.254";
const NAMESPACES = "--cgroup --mount --net --uts --ipc";
const MAX_WAIT_MS = 240_000;
const POLL_MS = 1_000;

/** Returns why this host can't run a sandbox with these programs, or null if it can. */
export function findSkipReason(programs: readonly string[]): string | null {
  if (process.platform !== "linux" || process.getuid?.() !== 0) return "needs Linux, and root";
  const succeeds = (command: string): boolean => spawnSync("sh", ["-ec", command]).status === 0;
  const missing = ["apt-get", "debootstrap", "ip", ...programs].filter((name) => !succeeds(`command -v ${name}`));
  if (missing.length > 0) return `this host has no ${missing.join(", ")}`;
  if (!succeeds(`unshare ${NAMESPACES} --pid --fork --mount-proc ip link add lan type bridge`)) {
    return "this host does not allow namespaces with a bridge";
  }
  if (cgroupMounts().some(([, , type, options]) => type !== "tmpfs" && options?.startsWith("ro"))) {
    return "the cgroups of this host are read-only";
  }
  return succeeds("grep overlay /proc/filesystems") ? null : "this host has no overlay file system";
}

/** Returns the source, path, type and options of each mount. */
const cgroupMounts = (): string[][] =>
  readFileSync("/proc/mounts", "utf8")
    .split("\n")
    .map((line) => line.split(" "))
    .filter(([, target]) => target?.startsWith("/sys/fs/cgroup"));

/** Returns the cgroup of this process in each hierarchy. */
function ownCgroups(): string[] {
  const own = readFileSync("/proc/self/cgroup", "utf8").trim().split("\n");
  return cgroupMounts().flatMap(([, target = "", type, options = ""]) =>
    own.flatMap((line) => {
      const [, controllers = "", group = ""] = line.split(":");
      const isMounted = controllers === "" ? type === "cgroup2" : `,${options},`.includes(`,${controllers},`);
      return isMounted ? [path.join(target, group)] : [];
    }),
  );
}

export const quote = (text: string): string => `'${text.replaceAll("'", "'\\''")}'`;

export class Sandbox {
  /** For the files of the test. */
  readonly folder = mkdtempSync(path.join(os.tmpdir(), "conclave-sandbox-"));
  readonly #cgroups = ownCgroups().map((parent) => path.join(parent, path.basename(this.folder)));
  readonly #joinCgroups = `for group in ${this.#cgroups.join(" ")}; do echo 0 > $group/cgroup.procs; done`;
  /** Commands that run before each other one, for example to set variables. */
  profile = "";
  #pid = "";

  /** Runs a test in a new sandbox. If it fails, the error has the end of each log. */
  static async use(body: (sandbox: Sandbox) => Promise<void>): Promise<void> {
    const sandbox = new Sandbox();
    const holder = spawn("sh", ["-c", sandbox.#script()], { stdio: ["pipe", "pipe", "inherit"], detached: true });
    const ended = once(holder, "close");
    try {
      const [output] = await Promise.race([once(holder.stdout, "data"), ended]);
      if (holder.exitCode !== null) throw new Error("The sandbox has not started.");
      sandbox.#pid = String(output).trim();
      await body(sandbox);
    } catch (error) {
      const logs = await sandbox.run("tail -n 12 /var/log/*.log | cut -c 1-400").catch(() => "");
      throw new Error(`${error instanceof Error ? error.stack : error}\n${logs}`);
    } finally {
      holder.stdin.end();
      await ended;
    }
  }

  /** The sandbox lasts until the standard input of this script ends. It prints the id of a process in it. */
  #script(): string {
    const { folder } = this;
    const mounts = cgroupMounts().map(
      ([source, target, type, options]) => `mkdir -p ${target}; mount -t ${type} -o ${options} ${source} ${target}`,
    );
    const setUp = `
      umount -R /sys; mount -t sysfs sysfs /sys
      ${mounts.join("\n").replace("-o ro,", "-o rw,")}
      # A kubelet would change these settings for the whole host.
      for settings in /proc/sys/kernel /proc/sys/vm; do mount --bind -o ro $settings $settings; done
      for name in lib log cache tmp; do mkdir ${folder}/$name; mount --bind ${folder}/$name /var/$name; done
      mkdir ${folder}/etc ${folder}/etc-work
      mount -t overlay overlay -o lowerdir=/etc,upperdir=${folder}/etc,workdir=${folder}/etc-work /etc
      mount -t tmpfs tmpfs /run
      mount --make-rshared /
      hostname sandbox
      ip link set lo up
      ip link add lan type bridge; ip address add ${ADDRESS}/24 dev lan; ip link set lan up
      echo $0
      cat > /dev/null`;
    const enter = `${this.#joinCgroups}; exec unshare ${NAMESPACES} --pid --fork --mount-proc sh -ec "$0" $$`;
    const cpusets = this.#cgroups.filter((group) => group.includes("/cpuset/"));
    return `
      mkdir ${this.#cgroups.join(" ")}
      for group in ${cpusets.join(" ")}; do
        for name in cpus mems; do cat $group/../cpuset.$name > $group/cpuset.$name; done
      done
      sh -ec ${quote(enter)} ${quote(setUp)}
      for attempt in 1 2 3 4 5; do
        find ${this.#cgroups.join(" ")} -depth -type d -delete 2> /dev/null && break
        sleep 1
      done
      rm -rf ${folder}`;
  }

  /** Runs shell commands. @returns their standard output @throws Error with all output if one fails */
  run(commands: string): Promise<string> {
    const enter = `nsenter --target ${this.#pid} ${NAMESPACES} --pid=/proc/${this.#pid}/ns/pid_for_children`;
    const script = `${this.#joinCgroups}; exec ${enter} bash -e -o pipefail -c "$SCRIPT"`;
    return run("env", [`SCRIPT=${this.profile}\n${commands}`, "sh", "-ec", script], "/").catch((error: Error) => {
      throw new Error(`${commands}\n${error.message.slice(error.message.lastIndexOf(" ended with "))}`);
    });
  }

  /** Starts a program that runs until the sandbox ends. */
  async start(name: string, command: string): Promise<void> {
    await this.run(`(${command}) > /var/log/${name}.log 2>&1 < /dev/null &`);
  }

  async write(file: string, text: string): Promise<void> {
    await this.run(`mkdir -p ${path.dirname(file)}; printf %s ${quote(text)} > ${file}`);
  }
}

/** Repeats a check of something that has no event until it succeeds. @throws the last error after four minutes */
export async function until<T>(check: () => Promise<T>): Promise<T> {
  const endMs = performance.now() + MAX_WAIT_MS;
  for (;;) {
    try {
      return await check();
    } catch (error) {
      if (performance.now() > endMs) throw error;
      await sleep(POLL_MS);
    }
  }
}
