/**
 * The files that `conclave init` writes. Tools check them where they are installed (`kubectl`, `docker compose`,
 * `systemd-analyze`), and their commands, variables and probes are used with real processes.
 */

// @heavy

import { spawnSync } from "node:child_process";
import { chmodSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { get } from "node:https";
import * as os from "node:os";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { freePorts } from "../../../scripts/bench/ports.ts";
import { createSecret } from "../../../src/index.ts";
import { PROJECT, Running, scriptCommand } from "../../end-to-end/cluster.ts";
import { withNodes } from "../../support/nodes.ts";
import { SECRET } from "../../support/secrets.ts";
import { suite } from "../../support/suite.ts";

const test = suite("cli: init");

const folder = mkdtempSync(path.join(os.tmpdir(), "conclave-init-"));
test.after(() => rmSync(folder, { recursive: true }));
const [runtime, script] = scriptCommand("conclave.ts");

function init(...args: readonly string[]): { readonly code: number | null; readonly output: string } {
  const { status, stdout, stderr } = spawnSync(runtime, [...script, "init", ...args, "--out", folder], {
    encoding: "utf8",
  });
  return { code: status, output: stdout + stderr };
}
for (const target of ["docker", "kubernetes", "systemd"]) {
  const { code, output } = init(target, "--name", "store");
  assert.is(code, 0, output);
  assert.match(output, `\n  cd ${folder}\n`);
}
const textOf = (file: string): string => readFileSync(path.join(folder, file), "utf8");

/** Returns the output of a tool, or null if it is missing or fails. */
function outputOf(command: string, args: readonly string[]): string | null {
  const { status, stdout } = spawnSync(command, args, { encoding: "utf8" });
  return status === 0 ? stdout : null;
}

/** Returns the documents in a text in YAML. */
function parseYaml(text: string): readonly KubernetesObject[] {
  const program = "console.log(JSON.stringify(Bun.YAML.parse(process.argv[1])))";
  const bun = path.join(PROJECT, "node_modules", "bun", "bin", "bun.exe"); // Its name on every system.
  return [JSON.parse(outputOf(bun, ["--eval", program, text]) ?? "null")].flat();
}

interface Probe {
  readonly httpGet: { readonly path: string; readonly scheme: string };
}
interface Pod {
  readonly terminationGracePeriodSeconds: number;
  readonly containers: readonly [
    { readonly args: readonly string[]; readonly startupProbe: Probe; readonly readinessProbe: Probe },
  ];
}
interface KubernetesObject {
  readonly kind: string;
  readonly data: Readonly<Record<string, string>>;
  readonly spec: {
    readonly template: { readonly spec: Pod };
    readonly jobTemplate: { readonly spec: { readonly template: { readonly spec: Pod } } };
  };
}

function find(objects: readonly KubernetesObject[], kind: string): KubernetesObject {
  const found = objects.find((object) => object.kind === kind);
  if (found === undefined) throw new Error(`there is no ${kind}`);
  return found;
}

test("files have the name of the cluster, and existing ones are not replaced", () => {
  writeFileSync(path.join(folder, "compose.yaml"), `${textOf("compose.yaml")}# changed\n`);
  const { code, output } = init("docker");
  assert.is(code, 1);
  assert.match(output, /^INVALID_ARGUMENT .*Dockerfile exists\. Remove it, or choose another folder with --out\.\n$/);
  assert.match(textOf("compose.yaml"), /# changed\n$/);
  for (const file of readdirSync(folder)) assert.not.match(textOf(file), /\bshop\b/);
  assert.match(init("heroku").output, 'Use docker, kubernetes, systemd, not "heroku".');
  assert.match(init("docker", "--name", "My_Shop").output, "--name has to have lowercase letters");
});

test("an image is built in the project, although its files are in another folder", () => {
  const [, context = "", dockerfile = ""] =
    /build: \{ context: "(.*)", dockerfile: "(.*)" \}/.exec(textOf("compose.yaml")) ?? [];
  const project = path.resolve(folder, context);
  assert.equal([project, path.resolve(project, dockerfile)], [process.cwd(), path.join(folder, "Dockerfile")]);
});

test("the image has the major version of Node that the package requires", () => {
  const { engines } = JSON.parse(readFileSync(path.join(PROJECT, "package.json"), "utf8"));
  assert.match(textOf("Dockerfile"), `FROM node:${engines.node.replace(">=", "")}.`);
});

/** Returns the status of a probe. Like Kubernetes, it does not check the certificate. */
const probe = ({ httpGet }: Probe, port: number): Promise<number> =>
  new Promise((resolve) => {
    assert.is(httpGet.scheme, "HTTPS");
    get({ host: "127.0.0.1", port, path: httpGet.path, rejectUnauthorized: false }, (response) => {
      response.resume();
      resolve(response.statusCode ?? 0);
    }).once("error", () => resolve(0));
  });

/** Resolves when the probes succeed. Fails after 90 seconds. */
async function untilReady(pod: Pod, port: number): Promise<void> {
  const [{ startupProbe, readinessProbe }] = pod.containers;
  const endMs = performance.now() + 90_000;
  for (const check of [startupProbe, readinessProbe]) {
    while ((await probe(check, port)) !== 200) {
      if (performance.now() > endMs) throw new Error(`${check.httpGet.path} does not respond with 200`);
      await new Promise((resolve) => setTimeout(resolve, 50));
    }
  }
}

/** Returns the pods of the StatefulSet with the arguments that a comment has for the time after the first start. */
function podAfterFirstStart(): Pod {
  const withoutArgs = textOf("kubernetes.yaml").replace(/^ +args: .*\n/m, "");
  const text = withoutArgs.replaceAll(/^( +)# (args:| {2}--join)/gm, "$1$2");
  return find(parseYaml(text), "StatefulSet").spec.template.spec;
}

test.full(
  "the pods of the StatefulSet start at once, are updated and added while the cluster runs, and restore a backup of the CronJob",
  async () => {
    const objects = parseYaml(textOf("kubernetes.yaml"));
    const ports = await freePorts(4);
    const app = path.join(folder, "kubernetes");
    mkdirSync(app);
    const withLocalUrls = (text: string): string =>
      text.replaceAll(/ws:\/\/store-(\d)\.store:7101/g, (_, i) => `ws://127.0.0.1:${ports[Number(i)]}`);
    const config = find(objects, "ConfigMap").data["cluster.config.json"] ?? "";
    writeFileSync(path.join(app, "cluster.config.json"), withLocalUrls(config));

    const variables: Record<string, string> = { CONCLAVE_SECRET: createSecret(), NO_COLOR: "1" };
    const start = ({ containers: [{ args }] }: Pod, name: string): Running => {
      const words = args.map((word) => withLocalUrls(word.replace("$(POD_NAME)", name)));
      const inFolder = words.map((word) => word.replace("/data", path.join(app, "data")));
      return new Running(runtime, [...script, ...inFolder], variables, app);
    };
    const pods: Running[] = [];
    const startPod = async (pod: Pod, i: number): Promise<void> => {
      pods[i] = start(pod, `store-${i}`);
      await untilReady(pod, ports[i] ?? 0);
    };
    try {
      const first = find(objects, "StatefulSet").spec.template.spec;
      assert.match(textOf("kubernetes.yaml"), "podManagementPolicy: Parallel");
      await Promise.all([0, 1, 2].map((i) => startPod(first, i)));
      const updated = podAfterFirstStart();
      for (const i of [2, 1, 0]) {
        const startMs = performance.now();
        await pods[i]?.kill("SIGTERM");
        assert.is((await pods[i]?.exited)?.code, 0);
        assert.ok(performance.now() - startMs < first.terminationGracePeriodSeconds * 1_000);
        await startPod(updated, i);
      }
      await startPod(updated, 3);
      await pods[3]?.text(/members: store-0, store-1, store-2, store-3$/m);
      const job = find(parseYaml(textOf("kubernetes-backup.yaml")), "CronJob").spec.jobTemplate.spec.template.spec;
      const backup = start(job, "backup");
      assert.is((await backup.exited).code, 0, backup.output + backup.errors);
      assert.match(backup.output, "restored it as a test");

      await Promise.all(pods.map((running) => running.kill("SIGKILL")));
      for (const i of [0, 1, 2]) rmSync(path.join(app, "data", `store-${i}`), { recursive: true });
      variables["CONCLAVE_RESTORE"] = /in (\S+\.backup)/.exec(backup.output)?.[1] ?? "";
      await Promise.all([0, 1, 2].map((i) => startPod(updated, i)));
      await pods[0]?.text(/RESTORED/);
    } finally {
      await Promise.all(pods.map((running) => running.kill("SIGKILL")));
    }
  },
  { timeoutMs: 90_000 },
);

test.slow("the health check of the compose file succeeds only while the node is ready", () =>
  withNodes({ nodes: 1, secret: SECRET }, async ({ start, peers }) => {
    const [line = ""] = /^ *require\("https"\).*\n.*1\)\)$/m.exec(textOf("compose.yaml")) ?? [];
    const program = line.replace("7101", new URL(peers["n1"] ?? "").port);
    const check = (): Promise<{ readonly code: number | null }> => new Running("node", ["--eval", program]).exited;
    const node = await start("n1");
    await node.client.put("k", "1");
    assert.is((await check()).code, 0);
    await node.close();
    assert.is((await check()).code, 1);
  }),
);

/** Runs the command of a unit as systemd does, apart from the sandbox. */
function startUnit(file: string, values: Readonly<Record<string, string>>, cwd: string): Running {
  const text = textOf(file).replaceAll(/%([idS])/g, (_, specifier) => values[specifier] ?? "");
  const [, command = ""] = /^ExecStart=\/opt\/store\/node_modules\/\.bin\/conclave (.*)$/m.exec(text) ?? [];
  const [, assignments = ""] = /^Environment=(.*)$/m.exec(text) ?? [];
  const variables = Object.fromEntries(assignments.split(" ").map((assignment) => assignment.split("=")));
  return new Running(runtime, [...script, ...command.split(" ")], { ...variables, NO_COLOR: "1" }, cwd);
}

test.slow(
  "the systemd units run a node with the secret from its credentials, save a backup, and force a cluster",
  async () => {
    const cwd = path.join(folder, "systemd");
    mkdirSync(cwd);
    const [port] = await freePorts(1);
    const nodes = [{ id: "n1", url: `ws://127.0.0.1:${port}`, host: "0.0.0.0" }];
    writeFileSync(path.join(cwd, "cluster.config.json"), JSON.stringify({ cluster: "store", nodes }));
    writeFileSync(path.join(cwd, "conclave.secret"), `${createSecret()}\n`);
    const node = startUnit("conclave@.service", { i: "n1", d: cwd, S: cwd }, cwd);
    try {
      await node.text(/leader of term/);
      const backup = startUnit("conclave-backup.service", { d: cwd, S: cwd }, cwd);
      assert.is((await backup.exited).code, 0, backup.output + backup.errors);
      assert.equal(readdirSync(path.join(cwd, "conclave")), ["n1"]);
      assert.is(readdirSync(path.join(cwd, "conclave-backup")).length, 1);
    } finally {
      await node.kill("SIGTERM");
    }
    assert.is((await node.exited).code, 0);

    const [, force = ""] = /conclave (bootstrap .* --force-new-cluster n2)$/m.exec(textOf("conclave@.service")) ?? [];
    const words = force.replaceAll("n2", "n1").replace("/var/lib/", "").split(" ");
    const forcing = new Running(runtime, [...script, ...words], {}, cwd);
    assert.is((await forcing.exited).code, 0, forcing.errors);
    assert.match(forcing.output, "FORCED A NEW CLUSTER");
  },
);

const withTool = (isInstalled: boolean, tool: string, name: string, body: () => void): void =>
  isInstalled ? test.slow(name, body) : test.skipSlow(name, `this host has no ${tool}`);

withTool(
  outputOf("kubectl", ["version", "--client"]) !== null,
  "kubectl",
  "Kubernetes knows every field of the pods",
  () => {
    for (const [file, kind] of [
      ["kubernetes.yaml", "StatefulSet"],
      ["kubernetes-backup.yaml", "CronJob"],
      ["kubernetes-restore.yaml", "Pod"],
    ] as const) {
      const object = find(parseYaml(textOf(file)), kind);
      const input = path.join(folder, `${kind}.json`);
      writeFileSync(input, JSON.stringify(object).replace('"image":"store"', '"image":"old"'));
      // Without a server, this command drops unknown fields. It prints nothing if the image remains the same.
      const output = outputOf("kubectl", [
        "set",
        "image",
        "--local",
        "--filename",
        input,
        "*=store",
        "--output",
        "json",
      ]);
      assert.equal(missingIn(JSON.parse(output ?? "null"), object), []);
    }
  },
);

/** Returns the paths of all values that `actual` does not have. */
function missingIn(actual: unknown, expected: unknown, at = ""): string[] {
  if (typeof expected !== "object" || expected === null) return actual === expected ? [] : [at];
  const values = Object(actual);
  return Object.entries(expected).flatMap(([key, value]) => missingIn(values[key], value, `${at}/${key}`));
}

const compose = [["docker", "compose"], ["docker-compose"]].find(
  ([command = "", ...words]) => outputOf(command, [...words, "version"]) !== null,
);
withTool(compose !== undefined, "docker compose", "Docker Compose accepts the compose file", () => {
  const [command = "", ...words] = compose ?? [];
  const env = { ...process.env, CONCLAVE_SECRET: "secret" };
  const args = [...words, "--file", path.join(folder, "compose.yaml"), "config", "--format", "json"];
  const { status, stdout, stderr } = spawnSync(command, args, { encoding: "utf8", env });
  assert.is(status, 0, stderr);
  assert.equal(Object.keys(JSON.parse(stdout).services), ["backup", "n1", "n2", "n3"]);
});

const hasSystemd = outputOf("systemd-analyze", ["--version"]) !== null;
withTool(hasSystemd, "systemd-analyze", "systemd accepts the units, and rates the sandbox of the node as good", () => {
  // The check requires that the program exists.
  const program = path.join(folder, "node_modules", ".bin", "conclave");
  mkdirSync(path.dirname(program), { recursive: true });
  writeFileSync(program, "#!/bin/sh\n");
  chmodSync(program, 0o755);
  const units = path.join(folder, "units");
  mkdirSync(units);
  const names = readdirSync(folder).filter((name) => /\.(service|timer)$/.test(name));
  const files = names.map((name) => path.join(units, name.replace("@", "@n1")));
  for (const [i, name] of names.entries()) writeFileSync(files[i] ?? "", textOf(name).replaceAll("/opt/store", folder));
  const { status, stderr } = spawnSync("systemd-analyze", ["verify", "--man=no", ...files], { encoding: "utf8" });
  assert.equal([status, stderr], [0, ""]);
  const args = ["security", "--offline=true", "--threshold=20", ...files.filter((file) => file.includes("@"))];
  assert.is.not(outputOf("systemd-analyze", args), null);
});

test.run();
