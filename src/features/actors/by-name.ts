/** The object for the calls of an actor whose definition the caller does not have. Browsers load this file too. */

/** Names that `await`, `JSON.stringify` and test runners call, and the prefixes of the marks of React, Vue and the like. */
const PROBED_NAME = /^(then$|toJSON$|asymmetricMatch$|\$|@|__)/;

/** Whether a method can't have this name, because it has another meaning on the object that `client.actor` returns. */
export const isReservedName = (name: string): boolean =>
  name === "subscribe" || name === "sendVolatile" || name in {} || PROBED_NAME.test(name);

/** Returns an object that has these members, and a method for every name that is not reserved. */
export function createActorProxy(members: object, call: (method: string, args: unknown[]) => unknown): unknown {
  // A method keeps its identity, so that it can be a dependency of an effect in React.
  const methods = new Map<string, unknown>();
  return new Proxy<Record<string | symbol, unknown>>(
    { ...members },
    {
      get(target, name) {
        if (typeof name !== "string" || name in target || isReservedName(name)) return target[name];
        if (!methods.has(name)) methods.set(name, (...args: unknown[]) => call(name, args));
        return methods.get(name);
      },
    },
  );
}
