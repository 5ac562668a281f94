/** Finds the parameters of the public API that are plain objects, such as options, or callbacks. */

import * as path from "node:path";
import { type Symbol as Named, SignatureKind, SymbolFlags, type Type } from "typescript/sync";
import { EXPORTS } from "../../../scripts/release/entries.ts";
import { PROJECT } from "../../package/packed.ts";
import { SOURCES_CONFIG, withCompiler } from "../../package/reference.ts";

interface PublicParameters {
  /** Names such as `Queue.push(options)`, and for each whether its function returns a promise. */
  readonly objects: ReadonlyMap<string, boolean>;
  /** Names such as `Queue.work(run)` and `Queue.work(onError)`: parameters and options that may be functions. */
  readonly callbacks: ReadonlySet<string>;
  /** Names such as `Queue.push`: functions that return a promise or an asynchronous iterator. */
  readonly asynchronous: ReadonlySet<string>;
}

/** Starts at the exports of all entry points, and follows members, results and type arguments. */
export function findParameters(): PublicParameters {
  return withCompiler(SOURCES_CONFIG, ({ program, checker }) => {
    const found = new Map<string, boolean>();
    const asynchronous = new Set<string>();
    const callbacks = new Set<string>();
    const visited = new Set<unknown>();

    const isOwn = (symbol: Named | undefined): symbol is Named =>
      symbol?.declarations.some((one) => /\/src\//.test(one.path) && !one.path.includes("/node_modules/")) === true;
    const isPublic = (member: Named): boolean =>
      isOwn(member) &&
      !/^#|^__/.test(member.name) &&
      !member.getJsDocTags(checker).some(({ name }) => name === "internal");
    /** Prefers the name of an interface, such as `Queue`, to that of an alias, such as `QueueOf`. */
    const nameOf = (type: Type): string | null =>
      [type.getSymbol(), type.getAliasSymbol()].find((one) => one && !one.name.startsWith("__"))?.name ?? null;
    const partsOf = (type: Type): readonly Type[] => (type.isUnionType() ? type.getTypes() : [type]);
    const isPlainObject = (type: Type): boolean =>
      ((type.getSymbol()?.flags ?? 0) & SymbolFlags.Class) === 0 && checker.getPropertiesOfType(type).some(isOwn);
    const typesOf = (symbol: Named): readonly Type[] => [checker.getTypeOfSymbol(symbol) ?? []].flat().flatMap(partsOf);
    const listCallbacks = (parameter: Named): Named[] => {
      const options =
        parameter.name === "options" ? typesOf(parameter).flatMap((type) => checker.getPropertiesOfType(type)) : [];
      return [parameter, ...options.filter(isPublic)].filter((one) =>
        typesOf(one).some((type) => checker.getSignaturesOfType(type, SignatureKind.Call).length > 0),
      );
    };

    const visit = (type: Type | undefined, location: string): void => {
      if (type === undefined || visited.has(type.id)) return;
      visited.add(type.id);
      if (type.isUnionType()) for (const part of type.getTypes()) visit(part, location);
      if (type.isTypeReference() && !isOwn(type.getSymbol())) {
        for (const argument of checker.getTypeArguments(type)) visit(argument, location);
      }
      for (const kind of [SignatureKind.Call, SignatureKind.Construct]) {
        for (const signature of checker.getSignaturesOfType(type, kind)) {
          const result = checker.getReturnTypeOfSignature(signature);
          const returnsPromise = result !== undefined && nameOf(result) === "Promise";
          if (result !== undefined && partsOf(result).some((one) => /^(Promise|Async\w+)$/.test(nameOf(one) ?? "")))
            asynchronous.add(location);
          for (const parameter of signature.getParameters()) {
            for (const { name } of listCallbacks(parameter)) callbacks.add(`${location}(${name})`);
            if (typesOf(parameter).some(isPlainObject)) found.set(`${location}(${parameter.name})`, returnsPromise);
          }
          visit(result, `${location}()`);
        }
      }
      for (const member of checker.getPropertiesOfType(type).filter(isPublic)) {
        // Clients share methods, and generic types have an instance for each use.
        const [declaration] = member.declarations;
        const key = `${declaration?.path}:${declaration?.index}`;
        if (visited.has(key)) continue;
        visited.add(key);
        visit(checker.getTypeOfSymbol(member), `${nameOf(type) ?? location}.${member.name}`);
      }
    };

    for (const [entry, file] of Object.entries(EXPORTS)) {
      const source = program.getSourceFile(path.join(PROJECT, file));
      const module = source && checker.getSymbolAtLocation(source);
      if (module === undefined) throw new Error(`${file} exports nothing`);
      for (const exported of checker.getExportsOfModule(module)) {
        const symbol = (exported.flags & SymbolFlags.Alias) === 0 ? exported : checker.getAliasedSymbol(exported);
        const isValue = (symbol.flags & SymbolFlags.Value) !== 0;
        const name = entry.endsWith("etcd") ? `etcd.${symbol.name}` : symbol.name;
        visit(isValue ? checker.getTypeOfSymbol(symbol) : checker.getDeclaredTypeOfSymbol(symbol), name);
      }
    }
    return { objects: found, callbacks, asynchronous };
  });
}
