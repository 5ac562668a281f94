/** Rules for the source files: which folders may import which, and what only some may use. */

// @node-only

import { readdirSync, readFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { suite } from "./support/suite.ts";

/** The folders and files of src/. Each imports only from itself and from those above it in this list. */
const ORDER = [
  "raft",
  "base",
  "config",
  "security",
  "storage",
  "transport",
  "machine",
  "server",
  "directory",
  "client",
  "features",
  "os",
  "gateway",
  "browser",
  "live-page",
  "browser.ts",
  "client.ts",
  "backup.ts",
  "join",
  "index.ts",
  "backends",
  "adapters",
  "tools",
];

/** The only files that import from a folder below their own, with that folder. */
const AGAINST_ORDER: Readonly<Record<string, string>> = {
  "base/environment.ts": "security/", // Only types.
  "features/queue/worker/threads/pool.ts": "os/thread/", // Starts the threads of jobs.
  "features/queue/worker/threads/conclave-job.ts": "os/thread/", // Runs in such a thread.
};

/** The packages that the files may import, by the beginning of their paths. */
const PACKAGES: Readonly<Record<string, readonly string[]>> = {
  "os/": ["nanoid", "#ws", "node:*"],
  "base/async/clock.ts": ["nanoid"],
  "base/collections/tree.ts": ["sorted-btree"],
  "base/codec/sha256.ts": ["node:crypto"],
  "base/api/settings.ts": ["node:os", "node:util"],
  "config/": ["jsonc-parser", "valibot", "node:*"],
  "security/": ["valibot", "node:*"],
  "storage/": ["valibot"],
  "transport/": ["valibot"],
  "base/codec/crc32.ts": ["node:zlib"],
  "machine/digest.ts": ["node:crypto"],
  "live-page/build-page.ts": ["node:*", "rolldown"],
  "live-page/browser/template.ts": ["lit-html", "lit-html/directives/keyed.js"],
  "features/schedule/cron.ts": ["croner"],
  "features/queue/worker/threads/conclave-job.ts": ["node:worker_threads"],
  "features/": ["valibot"],
  "backup.ts": ["node:path"],
  "join/": ["node:*"],
  "backends/postgres/driver.ts": ["pg"],
  "backends/": ["valibot"],
  "adapters/bullmq": ["bullmq", "node:events"],
  "adapters/": ["node:events", "valibot"],
  "tools/cli/": ["chalk", "commander", "fast-string-width", "valibot", "node:*"],
};

/** Code that depends on the environment: clocks, timers, random numbers, the process, and the Node.js class Buffer. */
const ENVIRONMENT = [
  /\bset(Timeout|Interval|Immediate)\b/,
  /\bDate\b/,
  /\bMath\.random\b/,
  /\bperformance\b/,
  /\bcrypto\b/,
  /\bprocess\.(env\b|pid\b|exit\b|on\b|std)/,
  /\bBuffer\b/,
  /\bAbortSignal\.timeout\b/,
];
/** The folders that may contain such code. All others get it through the interfaces of base/environment.ts. */
const ENVIRONMENT_FOLDERS = [
  "base/async/clock.ts",
  "base/collections/seeded-map.ts", // A secret seed for hashes, which influences no result.
  "security/",
  "os/",
  "live-page/",
  "tools/cli/",
];

const SRC = path.join(import.meta.dirname, "..", "src");
const SIMULATOR = "../test/simulator/";

/** Returns the paths of the source files in a folder. All paths are relative to src/. */
const listFiles = (folder: string): string[] =>
  readdirSync(path.join(SRC, folder), { recursive: true, encoding: "utf8" })
    .map((file) => folder + file.replaceAll("\\", "/"))
    .filter((file) => file.endsWith(".ts"))
    .sort();

const files = listFiles("");
/** The files of the simulator that run in a simulation. Its other files start simulations. */
const simulatorFiles = listFiles(SIMULATOR).filter((file) => !/\/(command|coverage|mutants|tests)\//.test(file));
const allFiles = [...files, ...simulatorFiles];

const textOf = (file: string): string => readFileSync(path.join(SRC, file), "utf8");
const withoutComments = (text: string): string =>
  text.replace(/\/\*[\s\S]*?\*\//g, "").replace(/(^|[^:"'`])\/\/.*$/gm, "$1");
/** Returns a file without its comments and the contents of its strings. */
const codeOf = (file: string): string => withoutComments(textOf(file)).replace(/"(?:[^"\\\n]|\\.)*"/g, '""');

/** Returns `raft` for raft/step.ts, and `index.ts` for index.ts. */
const folderOf = (file: string): string => file.split("/")[0] ?? file;

interface Import {
  /** The path of a file in src/, or the name of a package. */
  readonly target: string;
  readonly isTypeOnly: boolean;
}

function importsOf(file: string): Import[] {
  const code = withoutComments(textOf(file));
  const found = [
    ...code.matchAll(/^(?:import|export)\s+(type\s+)?[\w\s{},*$]+?\s+from\s+"([^"]+)"/gm),
    ...code.matchAll(/^import(\s+)"([^"]+)"/gm),
    ...code.matchAll(/\bimport(\()\s*"([^"]+)"/g),
  ];
  return found.map(([, type = "", specifier = ""]) => ({
    target: specifier.startsWith(".") ? path.posix.join(path.posix.dirname(file), specifier) : specifier,
    isTypeOnly: type.startsWith("type"),
  }));
}

const isIn = (file: string, folders: readonly string[]): boolean => folders.some((folder) => file.startsWith(folder));

const isAllowedPackage = (file: string, name: string): boolean =>
  Object.entries(PACKAGES)
    .flatMap(([folder, names]) => (file.startsWith(folder) ? names : []))
    .some((allowed) => (allowed === "node:*" ? name.startsWith("node:") : name === allowed));

/** Calls that block the thread for I/O. The exceptions only compute, or read the permissions of Deno. */
const BLOCKING = /\b(?!(?:trace|hkdf|generateKeyPair|query|request)Sync\b)\w+Sync\b|\bAtomics\.wait\b/;
/** The files that may block, each with the beginnings of the paths that may import it. */
const BLOCKING_FILES: Readonly<Record<string, readonly string[]>> = {
  // Only in the thread of a job.
  "features/queue/worker/threads/remote-schemas.ts": ["features/queue/worker/threads/thread-job.ts"],
  "join/thread/exit.ts": ["join/thread/start.ts"], // Only while the process exits.
  "os/disk/direct-disk.ts": ["tools/cli/", "join/thread/serve.ts"],
  "os/process/package-versions.ts": ["adapters/"], // Reads `node_modules` at the start, like `require`.
  // test/join/stalled-disk.test.ts checks that `join` and `connect` use its other function.
  "security/secret-files.ts": ["security/", "join/environment.ts"],
};

/**
 * Returns all files that this one imports, directly or indirectly, and for each a file that imports it. Also
 * follows imports of types.
 */
function loadedWith(file: string): Map<string, string> {
  const importedBy = new Map<string, string>([[file, "the test"]]);
  for (const [loaded] of importedBy) {
    if (!files.includes(loaded)) continue;
    for (const { target } of importsOf(loaded)) {
      if (!importedBy.has(target)) importedBy.set(target, loaded);
    }
  }
  return importedBy;
}

const test = suite("structure");

test("each folder imports only from itself and from folders above it in ORDER", () => {
  for (const file of files) {
    const position = ORDER.indexOf(folderOf(file));
    assert.not.equal(position, -1, `src/${folderOf(file)} is missing in ORDER`);
    const exception = AGAINST_ORDER[file];
    for (const { target } of importsOf(file)) {
      if (!target.endsWith(".ts")) assert.ok(isAllowedPackage(file, target), `${file} imports ${target}`);
      else if (exception === undefined || !target.startsWith(exception))
        assert.ok(ORDER.indexOf(folderOf(target)) <= position, `${file} imports ${target}, which is below it in ORDER`);
    }
  }
});

/** The folders above `features`, except for `base`, `config` and `security`, which serve the whole package. */
const CORE = ["raft/", "storage/", "transport/", "machine/", "server/", "directory/", "client/"];
/** The modules that reach the disk, the network, other processes or threads. */
const REAL_IO = /^(os\/|#ws$|node:(fs|net|tls|dns|dgram|https?|http2|os|child_process|cluster|worker_threads)\b)/;

test("the core loads no real disk, network, process or thread, not even through config or security", () => {
  const loaded = new Map<string, string>();
  for (const file of files.filter((name) => isIn(name, [...CORE, "features/"]))) loaded.set(file, "the test");
  for (const [file, from] of loaded) {
    assert.not.match(file, REAL_IO, `${from} imports ${file}: pass it in the Environment instead`);
    if (!files.includes(file) || file in AGAINST_ORDER) continue;
    for (const { target, isTypeOnly } of importsOf(file)) {
      if (!isTypeOnly && !loaded.has(target)) loaded.set(target, file);
    }
  }
});

/** Words of features in names, and the names of the built-in machines. */
const FEATURE_NAME = /job|worker|presence|publish|(topics|waits)_?(actor|protocol)|queue_?machine/i;
const MACHINE_NAME = /"(actors|locks|queues|schedules)"/;
/** The files of the core that still name jobs. None of them changes what a node or a client does with a command. */
const NAMES_JOBS = [
  "client/errors.ts", // The remedy for a full queue.
  "machine/warnings.ts", // Two events of the log.
  "server/machine-warnings.ts",
  "server/payloads/responses.ts", // Only jobs have payloads.
];

test("the core names no feature", () => {
  for (const file of files.filter((name) => isIn(name, CORE) && !NAMES_JOBS.includes(name))) {
    const names = codeOf(file).replace(/`[^`]*`/g, "");
    const found = FEATURE_NAME.exec(names) ?? MACHINE_NAME.exec(withoutComments(textOf(file)));
    assert.is(found, null, `${file} names ${found?.[0]}: move that code to its feature, see server/soft-state.ts`);
  }
});

test("a feature reaches the node only as a soft state", () => {
  for (const file of files.filter((name) => name.startsWith("features/"))) {
    for (const { target } of importsOf(file)) {
      assert.ok(!target.startsWith("server/") || target === "server/soft-state.ts", `${file} imports ${target}`);
    }
  }
});

test("the REPL imports only types of nodes, directories, actors and clients", () => {
  for (const file of files.filter((name) => isIn(name, ["tools/cli/repl/", "tools/cli/output/"]))) {
    for (const { target, isTypeOnly } of importsOf(file)) {
      const isServer = isIn(target, ["server/", "directory/", "transport/actor-system/", "client/"]);
      const isText = target === "server/event-messages.ts";
      assert.ok(!isServer || isTypeOnly || isText, `${file} imports more than types from ${target}`);
    }
  }
});

test("the linearizability checker imports nothing of the product", () => {
  const general = ["linearizability.ts", "history.ts", "order.ts"].map((name) => `${SIMULATOR}history/${name}`);
  for (const file of general) {
    for (const { target } of importsOf(file)) assert.ok(general.includes(target), `${file} imports ${target}`);
  }
});

test("the client of programs imports no server code, directly or indirectly", () => {
  const closure = loadedWith("client.ts");
  assert.ok(closure.size > 20, "indirect imports are found");
  for (const [file, from] of closure) {
    assert.not(isIn(file, ["raft/", "config/", "storage/", "server/", "directory/", "tools/"]), `${from} -> ${file}`);
  }
});

test("the Raft core imports nothing from other folders or packages", () => {
  for (const file of loadedWith("raft/index.ts").keys()) assert.is(folderOf(file), "raft");
});

/** The code outside of `machine` and `features` that replicated machines may import. It only computes. */
const PURE_IMPORTS = [
  "base/api/delay.ts",
  "raft/",
  "base/api/options.ts",
  "base/brand.ts",
  "base/codec/",
  "base/collections/counts.ts",
  "base/collections/tree.ts",
  "base/errors.ts",
  "base/limits.ts",
  "base/stack.ts",
  "base/units.ts",
  "security/rights.ts",
  "security/token-limits.ts",
  "transport/link/hello.ts",
  "transport/protocol/",
  "valibot",
];
/** Further imports of single files. None of them can influence the state. */
const MACHINE_EXCEPTIONS: Readonly<Record<string, string>> = {
  "machine/digest.ts": "node:crypto",
  "machine/deadlines.ts": "base/collections/seeded-map.ts",
  "machine/revocation-list.ts": "base/collections/seeded-map.ts",
  "machine/typed/tables.ts": "base/collections/seeded-map.ts",
  "machine/command-runner.ts": "base/tracing.ts",
  "features/key-value/checks.ts": "client/options.ts",
};

/** The two folders of a feature whose code runs in clients. */
const SIDES = [
  ["features/actors/executor/", "features/actors/caller/"],
  ["features/queue/worker/", "features/queue/caller/"],
] as const;

test("replicated machines import no clock, no I/O, and no code of clients or executors", () => {
  const replicated = new Set(files.filter((file) => /(^|\/)machine(\/|s?\.ts$)/.test(file)));
  assert.ok(replicated.has("features/actors/machine/row-pages.ts") && replicated.has("features/lock/machine.ts"));
  for (const file of replicated) {
    for (const { target, isTypeOnly } of importsOf(file)) {
      if (!isIn(target, ["machine/", "features/"])) {
        assert.ok(isIn(target, PURE_IMPORTS) || MACHINE_EXCEPTIONS[file] === target, `${file} imports ${target}`);
      } else if (!isTypeOnly) replicated.add(target);
      assert.not(isIn(target, SIDES.flat()), `${file} imports ${target}`);
    }
  }
});

test("the callers of actors and queues, and their executors and workers, import only types from each other", () => {
  for (const [runner, caller] of SIDES) {
    for (const file of files.filter((name) => isIn(name, [runner, caller]))) {
      const other = file.startsWith(runner) ? caller : runner;
      for (const { target, isTypeOnly } of importsOf(file)) {
        assert.ok(isTypeOnly || !target.startsWith(other), `${file} imports ${target}`);
      }
    }
  }
});

test("only some folders use clocks, timers, random numbers and the process directly", () => {
  for (const file of allFiles.filter((name) => !isIn(name, ENVIRONMENT_FOLDERS))) {
    for (const word of ENVIRONMENT) {
      // Uses Buffer if it exists, because it decodes text three times as fast.
      if (file === "base/codec/bytes.ts" && word.source.includes("Buffer")) continue;
      // Socket.IO passes binary data as a Buffer.
      if (file === "adapters/socket.io/messages.ts" && word.source.includes("Buffer")) continue;
      // These handle dates as values.
      const isValue = file === "base/codec/plain-value.ts" || file === "adapters/express-rate-limit.ts";
      if (isValue && word.source.includes("Date")) continue;
      const found = word.exec(codeOf(file));
      assert.is(found, null, `${file} uses ${found?.[0]}: use the interfaces of base/environment.ts instead`);
    }
  }
});

test("a simulation does no I/O: the simulator imports only packages that compute", () => {
  for (const file of simulatorFiles) {
    for (const { target } of importsOf(file))
      assert.ok(target.endsWith(".ts") || ["valibot", "node:zlib"].includes(target), `${file} imports ${target}`);
  }
});

test("code that runs on the thread of a program makes no blocking calls", () => {
  for (const file of files.filter((name) => !isIn(name, ["tools/cli/", "live-page/build-page.ts"]))) {
    const found = file in BLOCKING_FILES ? null : BLOCKING.exec(codeOf(file));
    assert.is(found, null, `${file} uses ${found?.[0]}`);
    for (const { target } of importsOf(file)) {
      assert.ok(isIn(file, BLOCKING_FILES[target] ?? [""]), `${file} imports ${target}`);
    }
  }
});

/** The names that several files export on purpose, each with a pattern for these files. */
const CONVENTIONS: Readonly<Record<string, RegExp>> = {
  State: /^features\/.*(machine|state)\.ts$/, // The state of a feature's machine.
  connect: /^(client|browser|join\/connect|backends\/etcd\/index)\.ts$/, // Each entry point has its own.
  define: /^tools\/cli\/[\w-]+\.ts$/, // The options of a command.
  run: /^tools\/cli\/[\w-]+\.ts$/,
  Lock: /^(features\/lock\/client|adapters\/redlock)\.ts$/, // The adapter has the names of the package `redlock`.
};

test("each exported name has one meaning", () => {
  const declaredIn = new Map<string, string>();
  for (const file of files) {
    const declarations = codeOf(file).matchAll(
      /^export (?:async |abstract )?(?:function\*?|const|class|interface|type) (\w+)/gm,
    );
    for (const [, name = ""] of declarations) {
      const other = declaredIn.get(name) ?? file;
      const isConvention = [file, other].every((one) => CONVENTIONS[name]?.test(one));
      assert.ok(other === file || isConvention, `${other} and ${file} both export ${name}: rename one of them`);
      declaredIn.set(name, file);
    }
  }
});

test("the sources suppress no type errors", () => {
  for (const file of allFiles) assert.not.match(textOf(file), /@ts-(ignore|nocheck|expect-error)/, file);
});

test.run();
