/**
 * The store for Keyv works with each tested version of Keyv, and passes the package `@keyv/test-suite`, which exists only for
 * Keyv 5. That package is installed without the packages that only its authors need: one of them compiles native code.
 */

// @slow

import { writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import * as path from "node:path";
import { pathToFileURL } from "node:url";
import type Keyv from "keyv";
import * as assert from "uvu/assert";
import { type KeyvStore, keyvStore } from "../../src/adapters/keyv.ts";
import { testCluster } from "../../src/tools/testing/index.ts";
import { createProject, npmInstall, removeAll, SKIP_REASON } from "../package/packed.ts";
import { suite } from "../support/suite.ts";
import { testedVersionsOf, withVersion } from "../support/tested-versions.ts";
import { KEYV_CONFIG, KEYV_TESTS } from "./keyv-behaviour.ts";

const SUITE = withVersion("@keyv/test-suite");
/** Replaces the packages that the tests do not import by a small one that they do. */
const UNUSED = Object.fromEntries(
  ["sqlite3", "vitest", "@vitest/coverage-v8"].map((name) => [name, `npm:${withVersion("timekeeper")}`]),
);
type Expect = typeof expect & { assertions(count: number): void };
type Body = (context: { readonly expect: Expect }) => unknown;

/** The functions of vitest that the tests use. */
class Runner {
  readonly failures: string[] = [];
  count = 0;
  readonly #tests: (readonly [string, Body])[] = [];
  readonly #before: (() => unknown)[] = [];

  it = (name: string, body: Body): void => void this.#tests.push([name, body]);
  beforeEach = (body: () => unknown): void => void this.#before.push(body);
  afterEach = (): void => {};

  async run(): Promise<void> {
    for (const [name, body] of this.#tests) {
      this.count++;
      try {
        for (const prepare of this.#before) await prepare();
        await body({ expect: Object.assign(expect, { assertions: () => {} }) });
      } catch (error) {
        this.failures.push(`${name}: ${error}`);
      }
    }
  }
}

function expect(actual: unknown) {
  return {
    toBe: (expected: unknown) => assert.is(actual, expected),
    toEqual: (expected: unknown) => assert.equal(actual, expected),
    toBeTruthy: () => assert.ok(actual),
    toBeFalsy: () => assert.not(actual),
    toBeNull: () => assert.is(actual, null),
    toBeDefined: () => assert.is.not(actual, undefined),
    toBeUndefined: () => assert.is(actual, undefined),
  };
}

type Tests = (runner: Runner, keyv: typeof Keyv, store: () => KeyvStore) => void;

const loadKeyv = (project: string): typeof Keyv => createRequire(path.join(project, "main.js"))("keyv").Keyv;

const test = suite("adapters: Keyv's own tests");
const TITLE = "the store passes the package @keyv/test-suite";
if (SKIP_REASON !== null) test.skipSlow(TITLE, SKIP_REASON);
else {
  test.slow(
    TITLE,
    async () => {
      const project = createProject("keyv");
      writeFileSync(path.join(project, "package.json"), JSON.stringify({ private: true, overrides: UNUSED }));
      await npmInstall(project, ["--ignore-scripts", SUITE]);
      const file = path.join(project, "node_modules", "@keyv", "test-suite", "dist", "index.js");
      const tests: Readonly<Record<string, Tests>> = await import(pathToFileURL(file).href);
      await using cluster = await testCluster();
      const failures: string[] = [];
      let count = 0;
      for (const name of ["keyvApiTests", "keyvValueTests", "keyvNamespaceTests", "keyvIteratorTests"]) {
        const runner = new Runner();
        tests[name]?.(runner, loadKeyv(project), () => keyvStore(cluster.client));
        await runner.run();
        failures.push(...runner.failures);
        count += runner.count;
      }
      assert.ok(count >= 39, "the tests were found");
      assert.equal(failures, []);
    },
    { timeoutMs: 200_000 },
  );
  for (const version of testedVersionsOf("keyv")) {
    let installed: Promise<unknown> | undefined;
    for (const [name, body] of Object.entries(KEYV_TESTS)) {
      test(
        `Keyv ${version}: ${name}`,
        async () => {
          const project = createProject(`keyv-${version}`);
          installed ??= npmInstall(project, [`keyv@${version}`]);
          await installed;
          await using cluster = await testCluster({ nodes: 1, config: KEYV_CONFIG, onEvent() {} });
          await body(loadKeyv(project), cluster.client);
        },
        { timeoutMs: 200_000 },
      );
    }
  }
  test.after(removeAll);
}

test.run();
