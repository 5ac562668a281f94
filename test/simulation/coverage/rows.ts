/** Assigns each file of src/ to a row of the coverage. All paths are prefixes. */

/** The files that are not counted, by the reason. */
export const EXCLUDED: Readonly<Record<string, readonly string[]>> = {
  "real sockets, disks, clocks and processes": [
    "runtime/browser-",
    "runtime/client-environment",
    "runtime/clock",
    "runtime/close-reason",
    "runtime/connect",
    "runtime/data-lock",
    "runtime/disk",
    "runtime/http",
    "runtime/network",
    "runtime/pages",
    "runtime/real-environment",
    "runtime/router",
    "runtime/strangers",
    "runtime/tls-front",
    "runtime/web-socket",
    "runtime/exposure",
    "runtime/warning",
    "processes/",
  ],
  "TLS, and keys from variables and files": [
    "security/admission",
    "security/certificate",
    "security/create-security",
    "security/encryption",
    "security/key-variables",
    "security/token-authenticator",
  ],
  "the command line, and what only it calls": [
    "cli/",
    "console/",
    "config/invitation",
    "config/json-schema",
    "node/captures",
    "node/force-new-cluster",
    "protocol/capture",
    "raft/capture",
    "storage/force-new-cluster",
    "storage/incident-file",
    "storage/inspect",
  ],
  "pages over HTTP": ["ui/", "actor/pages", "codec/prometheus", "node/metrics", "node/record", "security/page-access"],
  "need other packages or servers": ["adapters/", "etcd/", "runtime/tracing", "recipes/shared/trace"],
  "tools for tests and benchmarks": ["simulation/", "testing/", "bench/", "runtime/memory-"],
  "version 1 of queues, which only 0.1.0 runs": ["recipes/queue/version-1"],
};

/** The functions that are not counted in other files, by the reason: patterns of the path and the name. */
export const EXCLUDED_FUNCTIONS: Readonly<Record<string, RegExp>> = {
  "the states of version 1, and their upgrades":
    /^recipes\/(cache|lock|queue|rate-limiter)\/machine.ts (state|upgradeState)$/,
  "called only by the command line":
    /^(security\/key.ts (createKey|parseInvitation)|storage\/identity.ts forceNewCluster)$/,
  "real servers": /^embed\/join.ts onServerClose$/,
  "real disks": /^(backup\/index.ts testRestore|config\/config.ts (readConfig|describeReadError))$/,
};

/** The features that are not a folder of src/ or of src/recipes/. */
const ROWS: Readonly<Record<string, readonly string[]>> = {
  actors: ["recipes/actors/"],
  backup: ["client/backups", "client/restorations", "machine/restoration", "storage/backup-file"],
  "typed machines": ["machine/typed/", "client/machine-"],
  "topics and presence": ["client/topic", "client/presence", "node/topics"],
  client: ["connect/"],
  platform: ["errors.ts", "limits.ts", "options.ts", "index.ts", "codec/", "config/", "runtime/"],
  transport: ["actor/", "link/", "protocol/"],
  "recipes/shared": ["recipes/machines.ts"],
};

/** Returns the row of a file in src/; null if it is not counted. A new folder gets a row of its own. */
export function getRow(file: string): string | null {
  const matches = (prefixes: readonly string[]): boolean => prefixes.some((prefix) => file.startsWith(prefix));
  if (file.endsWith(".bench.ts") || Object.values(EXCLUDED).some(matches)) return null;
  const folder = file.split("/", file.startsWith("recipes/") ? 2 : 1).join("/");
  return Object.entries(ROWS).find(([, prefixes]) => matches(prefixes))?.[0] ?? folder;
}
