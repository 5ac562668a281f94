/** Replaces `Promise.withResolvers`, which Node 20 does not have. */

export interface Resolvers<T> {
  readonly promise: Promise<T>;
  resolve(value: T | PromiseLike<T>): void;
  reject(reason: unknown): void;
}

export function withResolvers<T = void>(): Resolvers<T> {
  let settlers!: Omit<Resolvers<T>, "promise">;
  const promise = new Promise<T>((resolve, reject) => (settlers = { resolve, reject }));
  return { promise, ...settlers };
}
