/**
 * The examples in doc comments and guides pass the type checker, run, and print the output in their comments, such as
 * `console.log(sum); // 3`. Every public name has a doc comment.
 *
 * Each example is a separate module, and is checked as strictly as the sources. All TypeScript blocks of one guide are one module.
 * These globals exist:
 *
 *     client     connected to a healthy cluster
 *     cluster    from `testCluster`, with three nodes, only for this example
 *     url        a free address on this host
 *     folder     an empty folder
 *
 * The complete JavaScript programs with which guides begin run here too, if they end by themselves.
 */

// @slow @full-tier @node-only @long

import { existsSync, globSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import * as path from "node:path";
import * as assert from "uvu/assert";
import { EXPORTS } from "../../scripts/release/entries.ts";
import { findDeadLinks, HTML } from "../support/links.ts";
import { suite } from "../support/suite.ts";
import { createExampleFolder, runExamples, runPrograms, writeModule } from "./examples.ts";
import { PROJECT, run, SKIP_REASON } from "./packed.ts";
import type { Example } from "./reference.ts";

/** Classes whose members also need doc comments. */
const WITH_MEMBERS = ["Client", "EtcdClient"];

/** The types of the globals. */
const GLOBALS = `import type { Client } from "../../src/index.ts";
import type { TestCluster } from "../../src/tools/testing/index.ts";

declare global {
  const client: Client;
  const cluster: TestCluster;
  const url: string;
  const folder: string;
  // Functions that the guides assume in the reader's program.
  function unsentMails(signal: AbortSignal): AsyncIterable<string>;
  function send(mail: string): Promise<void>;
  function writeInvoice(options: { fencingToken: number; signal: AbortSignal }): Promise<void>;
}
`;

const GUIDES = ["README.md", ...globSync("src/**/*.md", { cwd: PROJECT })];

const test = suite("package: reference");
if (SKIP_REASON === null) {
  const { findPublicNames, readGuide, readModules, withCompiler } = await import("./reference.ts");
  const publicNames = findPublicNames(Object.values(EXPORTS), WITH_MEMBERS);
  // EXAMPLES=src/machine runs only those of files whose path contains that.
  const isChosen = ({ file }: Example): boolean => file.includes(process.env["EXAMPLES"] ?? "");
  const examples = [...publicNames.flatMap((one) => one.examples), ...GUIDES.map((guide) => readGuide(guide))].filter(
    isChosen,
  );
  const folder = createExampleFolder();
  const configFile = path.join(folder, "tsconfig.json");
  /** The examples by file. Each example has the same line numbers as in its source. */
  const modules = new Map(examples.map((example) => [writeModule(folder, example), example]));
  writeFileSync(path.join(folder, "globals.d.ts"), GLOBALS);
  const compilerOptions = { noUnusedLocals: false, typeRoots: [path.join(PROJECT, "node_modules", "@types")] };
  writeFileSync(configFile, JSON.stringify({ extends: "../../tsconfig.json", compilerOptions, include: ["."] }));

  test("every exported name has a doc comment", () => {
    assert.ok(publicNames.length > 150, "the names were found");
    const incomplete = publicNames.filter(({ description }) => description === "");
    assert.equal(
      incomplete.map(({ name, file, line }) => `${name} ${file}:${line}`),
      [],
    );
  });

  test("every example in a doc comment or guide passes the type checker", () => {
    const mistakes = withCompiler(configFile, ({ program }) =>
      [...modules].flatMap(([file, { file: source }]) =>
        [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)].map(
          ({ pos, text }) => `${source}:${program.getSourceFile(file)?.text.slice(0, pos).split("\n").length}: ${text}`,
        ),
      ),
    );
    assert.equal(mistakes, []);
  });

  test(
    "every example in a doc comment or guide runs, and prints the documented output",
    async () => {
      assert.is((await runExamples(modules)).join("\n"), "");
    },
    { timeoutMs: 180_000 },
  );

  test(
    "the program with which a guide begins runs, and prints the documented output",
    async () => {
      const programs = GUIDES.map((guide) => readModules(guide).filter(isChosen));
      assert.is((await runPrograms(folder, programs)).join("\n"), "");
    },
    { timeoutMs: 180_000 },
  );

  test(
    "`npm run docs` writes all guides with working links and a search, and a page for every exported name",
    async () => {
      const site = path.join(folder, "docs");
      const pages = path.join(site, "api");
      await run(process.execPath, [path.join(PROJECT, "scripts", "release", "docs.ts"), "--out", site], PROJECT);
      const read = (file: string): string => readFileSync(path.join(site, file), "utf8");
      const isGuide = (file: string): boolean => !file.startsWith("api/");
      assert.equal(findDeadLinks(site, globSync("**/*.*", { cwd: site }), HTML, isGuide), []);
      assert.match(
        read("src/guides/index.html"),
        /class="VPSidebar"[\s\S]*href="\/src\/guides\/how-to\/back-up-and-restore\.html"/,
      );
      assert.match(read("src/guides/how-it-works/architecture.html"), '<img alt="Diagram" src="data:image/svg+xml');
      assert.match(read("scripts/examples/bank.mjs.html"), "defineActor");
      const [index = ""] = globSync("assets/chunks/@localSearchIndex*", { cwd: site });
      assert.match(read(index), "/#use-it");
      assert.match(read(index), "/reference.html#connect");
      assert.match(read("reference.html"), "prototype.runSingleton.html"); // `Client` inherits this method.
      assert.not.match(read("reference.html"), "prototype.machine.html"); // This method is internal.
      for (const { name } of publicNames.filter((one) => !/[./]/.test(one.name))) {
        const file = Object.keys(EXPORTS)
          .map((entry) => path.join(pages, entry, "~", `${name}.html`))
          .find((page) => existsSync(page));
        assert.ok(file, `${name} has a page`);
        assert.match(readFileSync(file, "utf8"), /Usage<[\s\S]* from &quot;conclave/);
      }
    },
    { timeoutMs: 300_000 },
  );

  test.after(() => rmSync(folder, { recursive: true }));
} else test.skipSlow("every example runs, and prints the documented output", SKIP_REASON);

test.run();
