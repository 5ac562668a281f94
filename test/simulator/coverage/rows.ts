/** Assigns each file of src/ to a row of the coverage. All paths are prefixes. */

/** The files that are not counted, by the reason. */
export const EXCLUDED: Readonly<Record<string, readonly string[]>> = {
  "real sockets, disks, clocks and processes": [
    "platform/runtime/client-environment",
    "platform/runtime/real-environment",
    "platform/runtime/clock",
    "platform/runtime/collections/global-map",
    "platform/runtime/disk/",
    "platform/runtime/network/",
    "platform/runtime/process/",
    "join/data-dir",
    "join/gateway",
    "browser.ts",
    "pages/gateway/create-gateway",
    "pages/gateway/server-options",
    "platform/codec/text-file",
  ],
  "threads, locks of the operating system, and Next.js": [
    "platform/runtime/thread/",
    "features/queue/worker/threads/",
    "join/thread/",
    "join/connect",
    "join/one-host/",
    "join/takeover",
    "join/next-build",
  ],
  "TLS, and secrets from variables and files": [
    "platform/security/admission",
    "platform/security/certificate",
    "platform/security/create-security",
    "platform/security/encryption",
    "platform/security/secret-variables",
    "platform/security/secret-files",
  ],
  "the command line, and what only it calls": ["tools/cli/", "platform/config/json-schema", "storage/inspect"],
  "pages over HTTP": [
    "live-page/",
    "transport/mailbox/pages",
    "platform/codec/prometheus",
    "server/monitoring/metrics",
    "server/monitoring/record",
    "platform/security/page-access",
  ],
  "need other packages or servers": ["backends/", "adapters/", "join/storage", "features/shared/trace"],
  "tools for tests": ["tools/"],
};

/** The functions that are not counted in other files, by the reason: patterns of the path and the name. */
export const EXCLUDED_FUNCTIONS: Readonly<Record<string, RegExp>> = {
  "called only by the command line": /^platform\/security\/secret.ts (createSecret|idOfSecret)$/,
  "called only by `conclave copy`": /^features\/(schedule\/\w+.ts (list|get)|custom\/machine.ts exists)$/,
  "called only by `conclave backup`": /^(backup.ts testRestore|storage\/backup-file.ts readBackupHead)$/,
  "warnings of the process": /^(features\/\S+ (#warn|warnOf\w+)|join\/warnings.ts report)$/,
  "called only by the adapters of cron packages": /^features\/schedule\/client.ts (followTestClock|get timeMs)$/,
  "checks of the options for secrets and TLS": /^join\/environment.ts $/,
  "real servers": /^join\/(node-port.ts .*|join.ts findRoute)$/,
  "real disks": /^platform\/config\/config.ts (readConfig|describeReadError)$/,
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
  security: ["platform/security/"],
  discovery: ["server/discovery/", "join/replica"],
  directory: ["server/directory/"],
  platform: ["index.ts"],
  "features/shared": ["features/machines.ts", "features/soft-states.ts"],
};

/** Returns the row of a file in src/; null if it is not counted. A new folder gets a row of its own. */
export function getRow(file: string): string | null {
  const matches = (prefixes: readonly string[]): boolean => prefixes.some((prefix) => file.startsWith(prefix));
  if (Object.values(EXCLUDED).some(matches)) return null;
  const folder = file.split("/", file.startsWith("features/") ? 2 : 1).join("/");
  return Object.entries(ROWS).find(([, prefixes]) => matches(prefixes))?.[0] ?? folder;
}
