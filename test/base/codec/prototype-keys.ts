/** Values with keys that lead to a prototype, and values that only look similar. */

const nest = (value: unknown): unknown[] => [
  value,
  { a: 1, b: value },
  [1, value],
  new Map([["a", value]]),
  new Set([value]),
  { a: [new Map([[1, new Set([{ constructor: [value] }])]])] },
];

/** A program that merges one of these values into an object could write to a prototype. */
export const POLLUTING_VALUES = [
  JSON.parse('{ "__proto__": { "isAdmin": true } }'),
  { constructor: { prototype: { isAdmin: true } } },
  new Map([["__proto__", { isAdmin: true }]]),
  new Map([[["__proto__"], { isAdmin: true }]]),
  new Map([["constructor", { prototype: { isAdmin: true } }]]),
  { constructor: new Map([["prototype", { isAdmin: true }]]) },
].flatMap(nest);

export const HARMLESS_VALUES = [
  { constructor: "Ferrari", prototype: { constructor: null } },
  { constructor: { car: { prototype: true } } },
  ["__proto__"],
].flatMap(nest);
