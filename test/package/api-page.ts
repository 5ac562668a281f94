/** Writes the public API as one page: the exports of each entry, and all types that they mention. */

import { type Node, SyntaxKind } from "typescript/unstable/ast";
import { type Checker, type Symbol as Named, type Project, SymbolFlags } from "typescript/unstable/sync";
import { exportsOf, isPublic, resolveAlias } from "./reference.ts";

const INTRODUCTION = `# The API on one page

This page lists every function, class and type of the package, without the comments that your editor shows for them. Use
it to find a name. [The guides](../README.md) show how to use the names, and [Errors](errors.md) lists the error codes.

Each name is listed once, under the first entry that has it. A type without \`export\` has no import of its own: the other
declarations mention it. \`API=write npx node test/package/api.test.ts\` writes this page from the sources.`;

const HAS_MEMBERS = SymbolFlags.Class | SymbolFlags.Interface;

/** @param entries the source file of each entry by its name, such as `conclave/client` */
export function createApiPage(project: Project, entries: Readonly<Record<string, string>>): string {
  const exportsByEntry = Object.entries(entries).map(([name, file]) => [name, exportsOf(project, file)] as const);
  const exported = new Set(exportsByEntry.flatMap(([, symbols]) => symbols));
  const listed = new Set<Named>();
  const sections = exportsByEntry.map(([name, symbols]) => {
    const own = new Set(symbols.filter((symbol) => !listed.has(symbol)));
    const mention = (symbol: Named): void => void (listed.has(symbol) || exported.has(symbol) || own.add(symbol));
    const printer = new Printer(project.checker, mention);
    // The set grows during the loop.
    const declarations = Array.from(own.values(), (symbol) => ({ symbol, text: printer.print(symbol) }));
    for (const symbol of own) listed.add(symbol);
    const texts = declarations
      .sort((a, b) => rankOf(a.symbol) - rankOf(b.symbol) || a.symbol.name.localeCompare(b.symbol.name, "en"))
      .map(({ symbol, text }) => (exported.has(symbol) ? text.replaceAll(/^(?=\w)/gm, "export ") : text));
    return `## ${name}\n\n\`\`\`typescript\n${texts.join("\n")}\n\`\`\``;
  });
  return `${[INTRODUCTION, ...sections].join("\n\n")}\n`;
}

/** Functions and constants come first, then classes, then types. */
const rankOf = ({ flags }: Named): number => (flags & SymbolFlags.Class ? 1 : flags & SymbolFlags.Type ? 2 : 0);

const nodesOf = (symbol: Named): Node[] => symbol.declarations.flatMap((handle) => handle.resolve() ?? []);
const isOurs = (symbol: Named): boolean => symbol.declarations.some(({ path }) => !path.includes("/node_modules/"));

function childrenOf(node: Node): Node[] {
  const children: Node[] = [];
  node.forEachChild((child) => void children.push(child));
  return children;
}

/** Prints declarations as they are in the sources, without comments, bodies and modifiers. */
class Printer {
  readonly #checker: Checker;
  readonly #mention: (symbol: Named) => void;

  /** @param mention is called for each type of the package that a printed declaration uses */
  constructor(checker: Checker, mention: (symbol: Named) => void) {
    this.#checker = checker;
    this.#mention = mention;
  }

  print(symbol: Named): string {
    if (symbol.flags & HAS_MEMBERS) return this.#printWithMembers(symbol);
    if (symbol.flags & SymbolFlags.Variable) return `const ${this.#printVariable(symbol)};`;
    return this.#printDeclarations(symbol).join("\n");
  }

  /** Includes inherited members, so that the reader finds all options of a call in one place. */
  #printWithMembers(symbol: Named): string {
    const [node] = nodesOf(symbol);
    const isClass = (symbol.flags & SymbolFlags.Class) !== 0;
    const children = node === undefined ? [] : childrenOf(node);
    const printAll = (...kinds: SyntaxKind[]): string[] =>
      children
        .filter((child) => kinds.includes(child.kind) && !child.getFullText().includes("@internal"))
        .map((child) => this.#printNode(child));
    const members = this.#checker
      .getPropertiesOfType(this.#checker.getDeclaredTypeOfSymbol(symbol))
      .filter((member) => isOurs(member) && isPublic(this.#checker, member))
      .flatMap((member) => this.#printDeclarations(member));
    const special = printAll(SyntaxKind.Constructor, SyntaxKind.IndexSignature, SyntaxKind.CallSignature);
    const lines = [...special.map(asStatement), ...members].map((line) => `  ${line}\n`);
    const parameters = printAll(SyntaxKind.TypeParameter).join(", ");
    const head = `${isClass ? "class" : "interface"} ${symbol.name}${parameters === "" ? "" : `<${parameters}>`}`;
    return `${head} {\n${lines.join("")}}`;
  }

  #printVariable(symbol: Named): string {
    const type = this.#checker.getTypeOfSymbol(symbol);
    const text = type === undefined ? "unknown" : this.#checker.typeToString(type);
    return `${symbol.name}: ${text.startsWith("{") ? "object" : text}`;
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
      .replaceAll(/\b(export|async|readonly(?= \w+\??:)|override) /g, "")
      .replaceAll(/(?<=\?: [^;]*) \| undefined(?=;| }|$)/g, "")
      .replaceAll(/(?<=[(<[]) |,? (?=[)\]])|, (?=>)|;(?= })|(?<== )\| /g, "")
      .trim();
  }

  /** Returns the text of a node without its body, and with a question mark for the default value of a parameter. */
  #textOf(node: Node): string {
    if (node.kind === SyntaxKind.Block) return "";
    if (node.kind === SyntaxKind.TypeReference) this.#mentionType(node);
    const source = node.getSourceFile();
    const initializer = "initializer" in node ? node.initializer : undefined;
    let [text, from] = ["", node.getStart(source)];
    for (const child of childrenOf(node)) {
      if (child === initializer) return node.kind === SyntaxKind.Parameter ? text.replace(/^\w+/, "$&?") : text;
      text += source.text.slice(from, child.getStart(source)) + this.#textOf(child);
      from = child.end;
    }
    return text + source.text.slice(from, node.end);
  }

  #mentionType(reference: Node): void {
    const [name] = childrenOf(reference);
    const found = name && this.#checker.getSymbolAtLocation(name);
    const symbol = found && resolveAlias(this.#checker, found);
    if (symbol && isOurs(symbol) && !(symbol.flags & SymbolFlags.TypeParameter)) this.#mention(symbol);
  }
}

const asStatement = (text: string): string => text.replace(/;?$/, ";");
