/** Programs pass numbers from the environment as strings. That works with Redis, which gets all numbers as strings. */

/** Converts a string such as "60000". Returns any other value as it is, so that the check of the caller rejects it. */
export function toNumber<Value extends number | null | undefined>(value: Value): Value {
  const given: unknown = value;
  const isNumeric = typeof given === "string" && given.trim() !== "" && !Number.isNaN(Number(given));
  return isNumeric ? (Number(given) as Value) : value;
}

/** Returns a copy of options in which `toNumber` has converted some. Leaves invalid options to `checkOptions`. */
export function withNumbers<Options extends object>(options: Options, names: readonly (keyof Options)[]): Options {
  const strings = names.filter((name) => typeof options?.[name] === "string");
  if (strings.length === 0) return options;
  return { ...options, ...Object.fromEntries(strings.map((name) => [name, toNumber(options[name] as number)])) };
}
