/** The command line as users type it in the repository: `node scripts/conclave.ts`. */

// @heavy @long

import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { realEnvironment } from "../../../src/os/real-environment.ts";
import { IdentityFile, Wal } from "../../../src/storage/index.ts";
import { COMMAND_NAMES } from "../../../src/tools/cli/command-line.ts";
import { PROJECT, Running, scriptCommand } from "../../end-to-end/cluster.ts";
import { batchOf, PlainLog, walOptions } from "../../storage/plain-log.ts";
import { withNodes } from "../../support/nodes.ts";
import { suite } from "../../support/suite.ts";

const test = suite("cli: command line");

const [command, script] = scriptCommand("conclave.ts");

interface Result {
  readonly code: number | null;
  readonly output: string;
  readonly errors: string;
}

function runScript(name: string, args: readonly string[], cwd = PROJECT): Result {
  const [runtime, words] = scriptCommand(name);
  const env = { ...process.env, NO_COLOR: "1" };
  const { status, stdout, stderr } = spawnSync(runtime, [...words, ...args], { cwd, encoding: "utf8", env });
  return { code: status, output: stdout, errors: stderr };
}

const run = (...args: readonly string[]): Result => runScript("conclave.ts", args);

async function inFolder(body: (folder: string) => void | Promise<void>): Promise<void> {
  const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-cli-"));
  try {
    await body(folder);
  } finally {
    rmSync(folder, { recursive: true });
  }
}

test("`help` lists every command", () => {
  const { code, output, errors } = run("--help");
  assert.equal([code, errors], [0, ""]);
  for (const name of COMMAND_NAMES) assert.match(output, new RegExp(`^ {2}${name} +\\S`, "m"));
  assert.ok(output.split("\n").every((line) => line.length <= 120));
  for (const args of [[], ["help"], ["-h"]]) assert.equal(run(...args), { code, output, errors });
});

for (const name of COMMAND_NAMES) {
  test.slow(`"${name} --help" and "help ${name}" show the options of ${name}`, () => {
    const { code, output, errors } = run(name, "--help");
    assert.equal([code, errors], [0, ""]);
    assert.ok(output.startsWith(`Usage: node scripts/conclave.ts ${name} `), output);
    assert.ok(output.split("\n").every((line) => line.length <= 120));
    assert.equal(run("help", name), { code, output, errors });
  });
}

test.slow("`bootstrap` prepares a data directory once", () =>
  inFolder((folder) => {
    const config = path.join(folder, "cluster.config.json");
    writeFileSync(config, JSON.stringify({ cluster: "shop", nodes: [{ id: "n1", url: "ws://127.0.0.1:7101" }] }));
    const bootstrap = (...args: readonly string[]): Result =>
      run("bootstrap", "--config", config, "--data-dir", path.join(folder, "data"), ...args);
    assert.match(bootstrap().errors, /^INVALID_ARGUMENT Missing --id\. Choose one of n1\./);
    const first = bootstrap("--id", "n1");
    assert.equal([first.code, first.errors], [0, ""]);
    assert.match(first.output, /^n1 is the first node of a new cluster "shop"/);
    const second = bootstrap("--id", "n1");
    assert.is(second.code, 1);
    assert.match(second.errors, /^INVALID_ARGUMENT .* has data of a cluster already/);
  }),
);

test.slow("each script is a command with the same options", () => {
  for (const [file, name] of [
    ["start-cluster.ts", "start"],
    ["start-node.ts", "node"],
    ["start-directory.ts", "directory"],
    ["client.ts", "client"],
    ["inspect.ts", "inspect"],
  ] as const) {
    const { code, output } = runScript(file, ["--help"]);
    assert.is(code, 0);
    assert.ok(output.startsWith(`Usage: node scripts/${file} `), output);
    assert.ok(run(name, "--help").output.endsWith(output.slice(output.indexOf("\n\n"))));
  }
  assert.match(
    runScript("simulate.ts", ["--help"]).output,
    /--mutants --help.*^Usage: node scripts\/simulate\.ts \[options\]/ms,
  );
});

test("`--version` prints the version of the package", () => {
  const { version } = JSON.parse(readFileSync(path.join(PROJECT, "package.json"), "utf8"));
  for (const option of ["--version", "-v"]) assert.equal(run(option), { code: 0, output: `${version}\n`, errors: "" });
});

test("a mistake is reported on one line, with exit code 1", () => {
  assert.equal(run("strat"), {
    code: 1,
    output: "",
    errors: "INVALID_ARGUMENT Unknown command 'strat'. Did you mean start?\n",
  });
});

test.slow("a short option is not taken for the value of the option before it", () =>
  inFolder((folder) => {
    const { errors } = runScript("conclave.ts", ["init", "docker", "--out", "-h"], folder);
    assert.is(errors, "INVALID_ARGUMENT Option '--out <dir>' argument missing. See --help.\n");
    assert.equal(readdirSync(folder), []);
  }),
);

for (const [args, message] of [
  [["help", "nod"], "Unknown command 'nod'. Did you mean node?"],
  [["destroy"], "Unknown command 'destroy'. See --help."],
  [["--json", "client"], "Unknown option '--json'. See --help."],
  [["start", "--data-dir", "--fresh"], "Option '--data-dir <dir>' argument missing. See --help."],
  [["client", "--jsn"], "Unknown option '--jsn'. Did you mean --json?"],
  [["client", "--bogus"], "Unknown option '--bogus'. See --help."],
  [["client", "--url", "10.0.0.1:7101"], '--url has to look like ws://10.0.0.1:7101, not "10.0.0.1:7101".'],
  [
    ["client", "--url", "ws://n1:7101", "--config", "c.json"],
    "Option '-u, --url <url>' cannot be used with option '--config <file>'. See --help.",
  ],
  [["start", "extra"], "Too many arguments for 'start'. Expected 0 arguments but got 1: extra. See --help."],
  [
    ["start", "--log-level", "loud"],
    "Option '--log-level <level>' argument 'loud' is invalid. Allowed choices are debug, info, warn, error. See --help.",
  ],
  [["node"], "Missing --id. The nodes of cluster.config.json are n1, n2, n3, n4."],
  [["node", "--id", "n9", "--url", "n9:7101"], '"n9:7101" is not a URL such as ws://10.0.0.5:7101.'],
  [
    ["directory", "--url", "ws://127.0.0.1:1"],
    "cluster.config.json has no directory ws://127.0.0.1:1, only ws://127.0.0.1:7100.",
  ],
  [["inspect"], "Missing required argument 'path'. See --help."],
] as const) {
  test.slow(`a mistake is reported on one line, with exit code 1: ${args.join(" ")}`, () => {
    assert.equal(run(...args), { code: 1, output: "", errors: `INVALID_ARGUMENT ${message}\n` });
  });
}

test.slow("inspect shows the data of a node", () =>
  inFolder(async (folder) => {
    const own = path.join(folder, "n1");
    mkdirSync(own);
    const { salt } = await IdentityFile.open(realEnvironment, own, "demo", "n1", []);
    const wal = await Wal.open(realEnvironment.disk, own, { ...walOptions(), salt }, new PlainLog());
    await wal.append(batchOf(1));
    await wal.close();
    const { code, output, errors } = run("inspect", folder);
    assert.equal([code, errors], [0, ""]);
    assert.match(output, /^n1 of cluster "demo", .*^No damage found\.$/ms);
    assert.equal(runScript("inspect.ts", [folder]).output, output);
  }),
);

test.slow("client runs a command in the cluster of a configuration or of a URL", () =>
  withNodes({ nodes: 3 }, async (cluster) => {
    await cluster.startServers();
    const config = path.join(cluster.folder, "cluster.config.json");
    const directories = [{ url: cluster.directoryUrl }];
    writeFileSync(config, JSON.stringify({ cluster: "conclave", directories, nodes: cluster.members }));
    await cluster.startDirectory();
    const client = async (...args: readonly string[]): Promise<Running> => {
      const running = new Running(command, [...script, "client", ...args]);
      await running.exited;
      return running;
    };
    const url = cluster.members[1]?.url ?? "";
    assert.is((await client("--config", config, "put", "a", "1")).output, "ok, revision 1\n");
    assert.is((await client("--url", url, "get", "a")).output, "1\n");
    const json = await client("-u", url, "--json", "get", "a", "--node", "n3");
    assert.equal(JSON.parse(json.output), { key: "a", value: 1, revision: 1 });
    assert.match(
      (await client("--config", config, "list", "a", "--stale")).output,
      /^key +revision +value\na +1 +1\n$/,
    );
    const wrong = await client("--url", url, "incr", "a", "x");
    assert.equal([await wrong.exited, wrong.output], [{ code: 1, signal: null }, ""]);
    assert.is(wrong.errors, 'INVALID_ARGUMENT BY has to be an integer, not "x".\n');
  }),
);

test("start creates the configuration of a demo if there is none; other commands name the remedy", () =>
  inFolder((folder) => {
    const empty = path.join(folder, "empty");
    mkdirSync(empty);
    writeFileSync(path.join(folder, "data"), ""); // Not a folder, so that `start` fails before it uses any port.
    const start = (): Result => runScript("conclave.ts", ["start", "--no-repl", "--data-dir", "../data"], empty);
    const first = start();
    assert.is(first.code, 1);
    assert.match(first.errors, /^Created cluster\.config\.json .*\nDISK_FAILED .*\n$/);
    assert.equal(readdirSync(empty), ["cluster.config.json"]);
    assert.match(start().errors, /^DISK_FAILED .*\n$/);

    rmSync(path.join(empty, "cluster.config.json"));
    const named = runScript("conclave.ts", ["start", "--config", "my.json"], empty);
    assert.match(named.errors, /^CONFIG_INVALID .*my\.json: .*\n$/);
    const client = runScript("conclave.ts", ["client", "leader"], empty);
    assert.match(
      client.errors,
      /^INVALID_ARGUMENT No cluster\.config\.json in this folder\. Name a node .* --url .*\n$/,
    );
    assert.not(existsSync(path.join(empty, "cluster.config.json")));
  }));

test.run();
