/** The types of the built package, with both supported compilers, and with the types of common servers. */

// @slow @node-only @full-tier

import { writeFileSync } from "node:fs";
import * as path from "node:path";
import { suite } from "../support/suite.ts";
import { withVersion } from "../support/tested-versions.ts";
import { createProject, npmInstall, PROJECT, pack, removeAll, run, SKIP_REASON } from "./packed.ts";
import { TYPED_PAGE, TYPED_SERVER } from "./programs.ts";
import { FETCH_SERVER, NODE_SERVERS, ROOM, ROOM_PAGE, ROOM_PROGRAM, UNTYPED_PAGE } from "./typed-actors.ts";

const SLOW = { timeoutMs: 300_000 };
/** It is old on purpose: the guide to the installation promises that the types work with this version. */
const OLDEST_TYPESCRIPT = "typescript@5.9.3";
const PACKAGES = ["@types/node", "@types/bun", "hono", "@hono/node-server", "vite"].map(withVersion);

const FILES = {
  "room.mts": ROOM,
  "room-page.mts": ROOM_PAGE,
  "room-program.mts": ROOM_PROGRAM,
  "untyped-page.mjs": UNTYPED_PAGE,
  "page.mts": TYPED_PAGE,
  "server.mts": TYPED_SERVER,
  "node-servers.mts": NODE_SERVERS,
  "fetch-server.mts": FETCH_SERVER,
};

const STRICT = { target: "es2022", module: "nodenext", strict: true, declaration: true, noEmit: true };
const STRICTER = { exactOptionalPropertyTypes: true, noUncheckedIndexedAccess: true };
const PAGE = { lib: ["es2023", "dom"], types: [], module: "esnext", moduleResolution: "bundler", checkJs: true };
const PAGES = ["room-page.mts", "untyped-page.mjs", "page.mts"] as const;
const SERVER = { lib: ["es2023"], types: ["node"] };

/** The files and the options of the compiler, by the name of their test. */
const CHECKS: Record<string, [files: readonly (keyof typeof FILES)[], options: object]> = {
  "a page imports the type of an actor without the types of Node": [PAGES, { ...PAGE, ...STRICTER }],
  "a page has the same types with `skipLibCheck`": [PAGES, { ...PAGE, skipLibCheck: true }],
  "a program has the types of its actors": [["room-program.mts", "server.mts"], { ...SERVER, ...STRICTER }],
  "the servers of Node, Hono and Vite need no cast": [["node-servers.mts"], { ...SERVER, skipLibCheck: true }],
  "a server on Bun needs no cast": [["fetch-server.mts"], { ...SERVER, types: ["bun"], skipLibCheck: true }],
};

async function install(): Promise<string> {
  const project = createProject("types");
  await npmInstall(project, [await pack(), OLDEST_TYPESCRIPT, ...PACKAGES]);
  for (const [name, text] of Object.entries(FILES)) writeFileSync(path.join(project, name), text);
  return project;
}

let installed: Promise<string> | undefined;
const getProject = (): Promise<string> => (installed ??= install());

const test = suite("package: types");
const add = (name: string, body: (project: string) => Promise<unknown>): void =>
  SKIP_REASON === null
    ? test(name, async () => void (await body(await getProject())), SLOW)
    : test.skipSlow(name, SKIP_REASON);

for (const [compiler, folder] of Object.entries({ "the project's TypeScript": PROJECT, "TypeScript 5.9": "." })) {
  for (const [name, [files, options]] of Object.entries(CHECKS)) {
    add(`with ${compiler}, ${name}`, (project) => {
      const config = { compilerOptions: { ...STRICT, ...options }, files };
      writeFileSync(path.join(project, "tsconfig.check.json"), JSON.stringify(config));
      const tsc = path.resolve(project, folder, "node_modules", "typescript", "bin", "tsc");
      return run(process.execPath, [tsc, "--project", "tsconfig.check.json"], project);
    });
  }
}

add("with `deno check`, actors have their types, and a server needs no cast", (project) =>
  run(path.join(PROJECT, "node_modules", ".bin", "deno"), ["check", "room.mts", "fetch-server.mts"], project),
);

test.after(removeAll);
test.run();
