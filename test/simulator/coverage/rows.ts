/** Assigns each file of src/ to a row of the coverage. All paths are prefixes. */

/** The files that are not counted, by the reason. */
export const EXCLUDED: Readonly<Record<string, readonly string[]>> = {
  "real sockets, disks, clocks and processes": [
    "os/client-environment",
    "os/real-environment",
    "base/async/clock",
    "os/disk/",
    "os/network/",
    "os/process/",
    "base/warning",
    "base/tracing",
    "base/async/retry-read",
    "join/data-dir",
    "join/left-behind",
    "join/gateway",
    "browser.ts",
    "browser/network",
    "gateway/create-gateway",
    "gateway/server-options",
    "base/codec/text-file",
  ],
  "threads, locks of the operating system, and Next.js": [
    "os/thread/",
    "base/async/thread-bridge",
    "features/queue/worker/threads/",
    "join/thread/",
    "join/connect",
    "join/one-host/",
    "join/takeover",
    "join/next-build",
  ],
  "TLS, and secrets from variables and files": [
    "security/admission",
    "security/certificate",
    "security/create-security",
    "security/encryption",
    "security/secret-variables",
    "security/secret-files",
  ],
  "the command line, and what only it calls": ["tools/cli/", "storage/inspect"],
  "handlers of HTTP requests": [
    "live-page/",
    "transport/actor-system/health-checks",
    "base/codec/prometheus",
    "server/monitoring/metrics",
    "server/monitoring/record",
  ],
  "need other packages or servers": [
    "backends/",
    "adapters/",
    "join/storage",
    "security/link-keys",
    "features/shared/trace",
  ],
  "tools for tests": ["tools/"],
};

/** The functions that are not counted in other files, by the reason: patterns of the path and the name. */
export const EXCLUDED_FUNCTIONS: Readonly<Record<string, RegExp>> = {
  "called only by the command line": /^security\/secret.ts (createSecret|idOfSecret)$/,
  "called only by `conclave copy`": /^features\/(schedule\/\w+.ts (list|get)|custom\/machine.ts exists)$/,
  "called only by `conclave backup`": /^(backup.ts testRestore|storage\/backup-file.ts readBackupHead)$/,
  "warnings of the process": /^(features\/\S+ (#warn|warnOf\w+)|join\/warnings.ts report)$/,
  "called only by the adapters of cron packages": /^features\/schedule\/client.ts (followTestClock|get timeMs)$/,
  "checks of the options for secrets and TLS": /^join\/environment.ts $/,
  "real servers": /^join\/(node-port.ts .*|join.ts findRoute)$/,
  "real disks": /^config\/config.ts (readConfig|describeReadError)$/,
};

/** The features that are not a folder of src/ or of src/features/. */
const ROWS: Readonly<Record<string, readonly string[]>> = {
  backup: [
    "backup.ts",
    "client/backups",
    "storage/backup-file",
    "server/membership/restore",
    "server/membership/generation",
  ],
  "typed machines": ["machine/typed/", "client/machine-"],
  client: ["client.ts", "features/base-", "features/client.ts", "features/options.ts"],
  discovery: ["server/discovery/", "join/replica"],
  base: ["index.ts"],
  "features/shared": ["features/machines.ts", "features/soft-states.ts"],
};

/** Returns the row of a file in src/; null if it is not counted. A new folder gets a row of its own. */
export function getRow(file: string): string | null {
  const matches = (prefixes: readonly string[]): boolean => prefixes.some((prefix) => file.startsWith(prefix));
  if (Object.values(EXCLUDED).some(matches)) return null;
  const folder = file.split("/", file.startsWith("features/") ? 2 : 1).join("/");
  return Object.entries(ROWS).find(([, prefixes]) => matches(prefixes))?.[0] ?? folder;
}
