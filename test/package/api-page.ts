/** Writes the public API as one page: the exports of each entry, and all types that they mention. */

import { execFileSync } from "node:child_process";
import * as path from "node:path";
import { type Node, SyntaxKind } from "typescript/ast";
import { type Checker, type Symbol as Named, type Project, SymbolFlags } from "typescript/sync";
import { PROJECT } from "./packed.ts";
import { exportsOf, isPublic, resolveAlias } from "./reference.ts";

const INTRODUCTION = `# The API on one page

This page lists every function, class and type of the package, without the comments that your editor shows for them. Use
it to find a name. [The guides](../README.md) show how to use the names, and [Errors](errors.md) lists the error codes.
The clients for browsers and for etcd, and the adapters for cron packages are [experimental](stability.md).

Each name is listed once, under the first entry that has it. A type without \`export\` has no import of its own: the other
declarations mention it. \`API=write npm test -- package/api\` writes this page from the sources.`;

/** The declarations that have a page of their own. */
const ELSEWHERE: Readonly<Record<string, string>> = {
  ERROR_CODES: "const ERROR_CODES: Record<ErrorCode, string>; // See errors.md.",
  NodeEvent: "type NodeEvent = { type: string }; // See log-events.md.",
};

const HAS_MEMBERS = SymbolFlags.Class | SymbolFlags.Interface;

/** @param entries the source file of each entry by its name, such as `conclave/client` */
export function createApiPage(project: Project, entries: Readonly<Record<string, string>>): string {
  const exportsByEntry = Object.entries(entries).map(([name, file]) => [name, exportsOf(project, file)] as const);
  const exported = new Set(exportsByEntry.flatMap(([, symbols]) => symbols));
  const listed = new Set<Named>();
  const sections = exportsByEntry.map(([name, symbols]) => {
    const own = new Set(symbols.filter((symbol) => !listed.has(symbol)));
    const mention = (symbol: Named): void => void (listed.has(symbol) || exported.has(symbol) || own.add(symbol));
    const printer = new Printer(project.checker, exported, mention);
    // The set grows during the loop.
    const declarations = Array.from(own.values(), (symbol) => ({ symbol, text: printer.print(symbol) }));
    for (const symbol of own) listed.add(symbol);
    const blocks = declarations
      .sort((a, b) => rankOf(a.symbol) - rankOf(b.symbol) || a.symbol.name.localeCompare(b.symbol.name, "en"))
      .map(({ symbol, text }) => text.replaceAll(/^(?=\w)/gm, exported.has(symbol) ? "export " : ""));
    return [`// Entry ${name}`, ...blocks].join("\n");
  });
  const blocks = format(sections.join("\n")).split("// Entry ").slice(1);
  return [`${INTRODUCTION}\n`, ...blocks.map((text) => `## ${text.replace("\n", "\n\n```typescript\n")}\`\`\`\n`)].join(
    "\n",
  );
}

function format(declarations: string): string {
  const biome = [
    path.join(PROJECT, "node_modules/@biomejs/biome/bin/biome"),
    "format",
    "--stdin-file-path=src/api.d.ts",
  ];
  return execFileSync(process.execPath, biome, { cwd: PROJECT, input: declarations, encoding: "utf8" });
}

/** Functions and constants come first, then classes, then types. */
const rankOf = ({ flags }: Named): number => (flags & SymbolFlags.Class ? 1 : flags & SymbolFlags.Type ? 2 : 0);

const nodesOf = (symbol: Named): Node[] => symbol.declarations.flatMap((handle) => handle.resolve() ?? []);
const isOurs = (symbol: Named): boolean => symbol.declarations.some(({ path }) => !path.includes("/node_modules/"));

/** The compiler mixes the members of a class with those of its base class. */
function byPlace({ declarations: [a] }: Named, { declarations: [b] }: Named): number {
  return a === undefined || b === undefined ? 0 : a.path.localeCompare(b.path, "en") || a.index - b.index;
}

function childrenOf(node: Node): Node[] {
  const children: Node[] = [];
  node.forEachChild((child) => void children.push(child));
  return children;
}

/** Prints declarations as they are in the sources, without comments, bodies and modifiers. */
class Printer {
  readonly #checker: Checker;
  readonly #exported: ReadonlySet<Named | undefined>;
  readonly #mention: (symbol: Named) => void;

  /** @param mention is called for each type of the package that a printed declaration uses */
  constructor(checker: Checker, exported: ReadonlySet<Named | undefined>, mention: (symbol: Named) => void) {
    this.#checker = checker;
    this.#exported = exported;
    this.#mention = mention;
  }

  print(symbol: Named): string {
    const elsewhere = ELSEWHERE[symbol.name];
    if (elsewhere !== undefined) return elsewhere;
    if (symbol.flags & HAS_MEMBERS) return this.#printWithMembers(symbol);
    if (symbol.flags & SymbolFlags.Variable) return this.#printArrowFunction(symbol);
    return this.#printDeclarations(symbol).join("\n");
  }

  /** Includes inherited members, unless their interface is exported, and therefore has a name that users know. */
  #printWithMembers(symbol: Named): string {
    const [node] = nodesOf(symbol);
    const isClass = (symbol.flags & SymbolFlags.Class) !== 0;
    const children = node === undefined ? [] : childrenOf(node);
    const printAll = (...kinds: SyntaxKind[]): string[] =>
      children
        .filter((child) => kinds.includes(child.kind) && !/@internal|private /.test(child.getFullText()))
        .map((child) => this.#printNode(child));
    const type = this.#checker.getDeclaredTypeOfSymbol(symbol);
    const bases = (type.getBaseTypes() ?? []).filter((base) => this.#exported.has(base.getSymbol()));
    const inherited = new Set(bases.flatMap((base) => this.#checker.getPropertiesOfType(base)).flatMap(nodesOf));
    const members = this.#checker
      .getPropertiesOfType(type)
      .filter((member) => isOurs(member) && isPublic(this.#checker, member))
      .filter((member) => !nodesOf(member).some((one) => inherited.has(one)))
      .sort(byPlace)
      .flatMap((member) => this.#printDeclarations(member));
    const special = printAll(SyntaxKind.Constructor, SyntaxKind.IndexSignature, SyntaxKind.CallSignature);
    const lines = [...special.map(asStatement), ...members].map((line) => `  ${line}\n`);
    const parameters = printAll(SyntaxKind.TypeParameter).join(", ");
    const head = `${isClass ? "class" : "interface"} ${symbol.name}${parameters === "" ? "" : `<${parameters}>`}`;
    const baseNames = bases.map((base) => this.#checker.typeToString(base)).join(", ");
    return `${head}${baseNames === "" ? "" : ` extends ${baseNames}`} {\n${lines.join("")}}`;
  }

  #printArrowFunction(symbol: Named): string {
    const arrow = nodesOf(symbol)
      .flatMap(childrenOf)
      .find(({ kind }) => kind === SyntaxKind.ArrowFunction);
    if (arrow === undefined) throw new Error(`${symbol.name} is a constant. Describe it in ELSEWHERE.`);
    return `function ${symbol.name}${this.#printNode(arrow).replace(/ =>$/, ";")}`;
  }

  /** Prints the overloads of a function, or its only declaration. */
  #printDeclarations(symbol: Named): string[] {
    const nodes = nodesOf(symbol);
    const overloads = nodes.filter((node) => !("body" in node && node.body !== undefined));
    return (overloads.length > 0 ? overloads : nodes).map((node) => asStatement(this.#printNode(node)));
  }

  #printNode(node: Node): string {
    return this.#textOf(node)
      .replaceAll(/\/\*[\s\S]*?\*\/|(?<=\s)\/\/.*/g, "")
      .replaceAll(/\s+/g, " ")
      .replaceAll(/\b(export|async|readonly(?= \w+\??[:;]| \w+$)|override) |(, )?\.\.\.rest: \[\]/g, "")
      .replaceAll(/(?<=\?: [^;]*) \| undefined(?=;| }|$)/g, "")
      .replace(/^\*/, "")
      .trim();
  }

  /** Returns the text of a node without its body and its initializer. */
  #textOf(node: Node): string {
    if (node.kind === SyntaxKind.TypeReference) this.#mentionType(node);
    const source = node.getSourceFile();
    const body = "body" in node ? node.body : undefined;
    const initializer = "initializer" in node ? node.initializer : undefined;
    let [text, from] = ["", node.getStart(source)];
    for (const child of childrenOf(node)) {
      if (child === body) return text + source.text.slice(from, child.getStart(source));
      if (child === initializer) return this.#withoutInitializer(node, text);
      text += source.text.slice(from, child.getStart(source)) + this.#textOf(child);
      from = child.end;
    }
    return text + source.text.slice(from, node.end);
  }

  /** Adds the type that the initializer had implied. A parameter with a default value becomes optional. */
  #withoutInitializer(node: Node, text: string): string {
    const type = text.includes(":") ? undefined : this.#checker.getTypeAtLocation(node);
    const typed = type === undefined ? text : `${text}: ${this.#checker.typeToString(type)}`;
    return node.kind === SyntaxKind.Parameter ? typed.replace(":", "?:") : typed;
  }

  #mentionType(reference: Node): void {
    const [name] = childrenOf(reference);
    const found = name && this.#checker.getSymbolAtLocation(name);
    const symbol = found && resolveAlias(this.#checker, found);
    if (symbol && isOurs(symbol) && !(symbol.flags & SymbolFlags.TypeParameter)) this.#mention(symbol);
  }
}

const asStatement = (text: string): string => text.replace(/;?$/, ";");
