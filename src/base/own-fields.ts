/** Keeps a polluted `Object.prototype` out of decisions about access. */

/** Returns a copy without a prototype, in which a missing field is always undefined. */
export const ownFields = <T extends object>(object: T): T => Object.assign(Object.create(null), object);

/** Reads a field of an object or of its class, but not of `Object.prototype`. */
export function ownField<T extends object, Name extends keyof T>(object: T, name: Name): T[Name] | undefined {
  const value = object[name];
  return value !== Reflect.get(Object.prototype, name) || Object.hasOwn(object, name) ? value : undefined;
}

/**
 * The options of `node:tls` that decide which peer is trusted, with their defaults. Spread them into the options of each
 * call. `ownFields` is not enough there, because the runtime copies the options into an ordinary object.
 */
export const TLS_DEFAULTS: object = {
  // Also keeps NODE_TLS_REJECT_UNAUTHORIZED from turning the check off.
  rejectUnauthorized: true,
  allowPartialTrustChain: undefined,
  ca: undefined,
  cert: undefined,
  ciphers: undefined,
  key: undefined,
  minVersion: undefined,
  pfx: undefined,
  secureContext: undefined,
  secureOptions: undefined,
  secureProtocol: undefined,
  servername: undefined,
  session: undefined,
};
