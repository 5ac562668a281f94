/** Reads the exported names of the package with their doc comments and examples. */

import { readFileSync } from "node:fs";
import * as path from "node:path";
import { type Node, type SourceFile, SyntaxKind } from "typescript/ast";
import { API, type Checker, type Symbol as Named, type Project, SymbolFlags } from "typescript/sync";
import { PROJECT } from "./packed.ts";

/** The code of an example in a doc comment. */
export interface Example {
  /** The path in the project, with slashes. */
  readonly file: string;
  /** The number of its first line. */
  readonly line: number;
  readonly code: string;
}

/** An exported name, a member of an exported class, or a module. */
export interface PublicName {
  /** `Client.put` for a method. */
  readonly name: string;
  readonly file: string;
  readonly line: number;
  /** The doc comment before the first tag. */
  readonly description: string;
  readonly examples: readonly Example[];
}

/**
 * The TypeScript blocks of a Markdown file as one program. Every line keeps its number. Leaves out the blocks that begin
 * with the name of their file, such as `// room.ts`, because the tests in test/deployments run those.
 */
export function readGuide(file: string, root = PROJECT): Example {
  let isCode = false;
  const lines = readFileSync(path.join(root, file), "utf8")
    .split("\n")
    .map((line, index, all) => {
      if (line.startsWith("```")) isCode = line === "```ts" && !/^\/\/ \S+\.ts$/.test(all[index + 1] ?? "");
      else if (isCode) return line;
      return "";
    });
  return { file, line: 1, code: lines.join("\n") };
}

/** The JavaScript blocks of a Markdown file that begin with the name of their module, such as `// lock.mjs`. */
export function readModules(file: string, root = PROJECT): (Example & { readonly name: string })[] {
  const text = readFileSync(path.join(root, file), "utf8");
  return [...text.matchAll(/^```js\n(\/\/ (\S+\.mjs)\n[\s\S]*?)^```$/gm)].map(
    ({ 1: code = "", 2: name = "", index }) => ({
      file,
      line: text.slice(0, index).split("\n").length + 1,
      code,
      name,
    }),
  );
}

/** The project without its tests and scripts, which the compiler would have to read as well. */
export const SOURCES_CONFIG = path.join(import.meta.dirname, "tsconfig.sources.json");

/** Opens a project in the compiler for the duration of `use`. */
export function withCompiler<T>(configFile: string, use: (project: Project) => T): T {
  const compiler = new API({ cwd: PROJECT });
  try {
    const project = compiler.createSnapshot({ openProjects: [configFile] }).getConfiguredProject(configFile);
    if (project === undefined) throw new Error(`${configFile} is not a project`);
    return use(project);
  } finally {
    compiler.close();
  }
}

/**
 * Returns the modules at `entries`, and each name that they export once, even if several modules export it. Of the classes
 * in `withMembers`, it also returns the members.
 */
export function findPublicNames(entries: readonly string[], withMembers: readonly string[]): PublicName[] {
  return withCompiler(SOURCES_CONFIG, (project) => {
    const found = new Map<string, PublicName>();
    for (const entry of entries) {
      const file = sourceOf(project, entry);
      found.set(entry, describeDeclaration(file, entry, 0, file.text.search(/^(?:import|export)/m)));
      for (const symbol of exportsOf(project, entry)) {
        const members = withMembers.includes(symbol.name) ? membersOf(project.checker, symbol) : [];
        for (const one of [describeSymbol(symbol, symbol.name), ...members]) found.set(`${one.file}:${one.line}`, one);
      }
    }
    return [...found.values()];
  });
}

function sourceOf({ program }: Project, entry: string): SourceFile {
  const file = program.getSourceFile(path.join(PROJECT, entry));
  if (file === undefined) throw new Error(`${entry} is not in the project`);
  return file;
}

/** Returns the declarations that the module at `entry` exports. */
export function exportsOf(project: Project, entry: string): Named[] {
  const { checker } = project;
  const module = checker.getSymbolAtLocation(sourceOf(project, entry));
  if (module === undefined) throw new Error(`${entry} exports nothing`);
  return checker.getExportsOfModule(module).map((symbol) => resolveAlias(checker, symbol));
}

export const resolveAlias = (checker: Checker, symbol: Named): Named =>
  (symbol.flags & SymbolFlags.Alias) === 0 ? symbol : checker.getAliasedSymbol(symbol);

/** Returns the public members, including inherited ones. */
function membersOf(checker: Checker, symbol: Named): PublicName[] {
  const type = checker.getDeclaredTypeOfSymbol(symbol);
  return checker
    .getPropertiesOfType(type)
    .filter((member) => isPublic(checker, member))
    .map((member) => describeSymbol(member, `${symbol.name}.${member.name}`));
}

/** Returns whether the program of a user can use a member of a class or an interface. */
export function isPublic(checker: Checker, member: Named): boolean {
  if (/^#|^__#/.test(member.name) || /^(?:\w+ )*protected /.test(nodeOf(member).getText())) return false;
  return !member.getJsDocTags(checker).some(({ name }) => name === "internal");
}

function nodeOf(symbol: Named): Node {
  const node = symbol.declarations[0]?.resolve();
  if (node === undefined) throw new Error(`${symbol.name} has no declaration`);
  return node;
}

function describeSymbol(symbol: Named, name: string): PublicName {
  const statement = statementOf(nodeOf(symbol));
  const source = statement.getSourceFile();
  return describeDeclaration(source, name, statement.pos, statement.getStart(source));
}

/** Describes the declaration at `start`, whose doc comment is the last one between `from` and `start`. */
function describeDeclaration(source: SourceFile, name: string, from: number, start: number): PublicName {
  const file = path.relative(PROJECT, source.fileName).replaceAll("\\", "/");
  const location = { name, file, line: lineOf(source, start) };
  const comment = [...source.text.slice(from, start).matchAll(/\/\*\*[\s\S]*?\*\//g)].at(-1);
  if (comment === undefined) return { ...location, description: "", examples: [] };
  return { ...location, ...parseComment(comment[0], file, lineOf(source, from + comment.index)) };
}

/** Returns the statement that has the doc comment. */
function statementOf(node: Node): Node {
  const isInStatement =
    node.kind === SyntaxKind.VariableDeclaration || node.kind === SyntaxKind.VariableDeclarationList;
  return isInStatement && node.parent !== undefined ? statementOf(node.parent) : node;
}

const lineOf = (source: SourceFile, position: number): number => source.text.slice(0, position).split("\n").length;

/** @param first the number of the comment's first line */
function parseComment(comment: string, file: string, first: number): Pick<PublicName, "description" | "examples"> {
  const lines = comment
    .replace(/^\/\*\*/, "   ")
    .replace(/\*\/$/, "")
    .split("\n")
    .map((line) => line.replace(/^\s*\* ?/, ""));
  const tag = lines.findIndex((line) => /^\s*@\w/.test(line));
  const examples: Example[] = [];
  for (const [i, line] of lines.entries()) {
    if (!/^\s*@example\b/.test(line)) continue;
    const length = lines.slice(i + 2).indexOf("```");
    if (lines[i + 1] !== "```ts" || length < 1) {
      throw new Error(`${file}:${first + i}: an example is a line with the tag, and code between \`\`\`ts and \`\`\``);
    }
    examples.push({ file, line: first + i + 2, code: lines.slice(i + 2, i + 2 + length).join("\n") });
  }
  const description = lines.slice(0, tag < 0 ? lines.length : tag).join(" ");
  return { description: description.trim(), examples };
}
