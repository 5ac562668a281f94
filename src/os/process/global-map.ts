/**
 * A map that all copies of the package in one thread share: bundlers and dev servers load a package more than once. It
 * is a property of `globalThis` only while it has entries.
 */
export class GlobalMap<Key, Value> {
  readonly #symbol: symbol;

  constructor(name: string) {
    this.#symbol = Symbol.for(`conclave.${name}`);
  }

  get #entries(): Map<Key, Value> {
    return Reflect.get(globalThis, this.#symbol) ?? new Map();
  }

  keys(): Key[] {
    return [...this.#entries.keys()];
  }

  get(key: Key): Value | undefined {
    return this.#entries.get(key);
  }

  set(key: Key, value: Value): void {
    Reflect.set(globalThis, this.#symbol, this.#entries.set(key, value));
  }

  delete(key: Key): void {
    if (this.#entries.delete(key) && this.#entries.size === 0) Reflect.deleteProperty(globalThis, this.#symbol);
  }
}
