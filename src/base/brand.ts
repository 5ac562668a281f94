/**
 * Makes `instanceof` recognize the instances of a class from every copy of this package. Next.js loads several copies
 * into one process, and so do hot reload and programs that both `import` and `require` it.
 *
 * @param name must be the same in every copy. The name of the class is not used, because a minifier changes it
 */
export function brandClass(type: { readonly prototype: object }, name: string): void {
  const brand = brandOf(name);
  Object.defineProperty(type.prototype, brand, { value: true });
  Object.defineProperty(type, Symbol.hasInstance, {
    value(this: unknown, value: unknown): boolean {
      // Subclasses inherit this method, but need the normal check of the prototype chain.
      if (this !== type) return Function.prototype[Symbol.hasInstance].call(this, value);
      return typeof value === "object" && value !== null && brand in value;
    },
  });
}

const brandOf = (name: string): symbol => Symbol.for(`conclave.${name}`);

/** Like `instanceof`, for code that can't import the class. */
export const hasBrand = (value: unknown, name: string): boolean =>
  typeof value === "object" && value !== null && brandOf(name) in value;
