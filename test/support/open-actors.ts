/** Actors for the tests whose pages call methods, but which are not about the schemas of those methods. */

import * as v from "valibot";
import { type Actor, type ActorMethods, type ActorOptions, defineActor } from "../../src/features/actors/definition.ts";
import type { UntypedRows } from "../../src/features/actors/rows.ts";

/** The schema that accepts all arguments, and passes them on unchanged. */
export const ANY_ARGS = v.custom<readonly unknown[]>(() => true);

/** Like `defineActor`, but gives `ANY_ARGS` to each method that has no schema. */
export function defineOpenActor<
  State extends object,
  M extends ActorMethods<State, R, Message, Method>,
  R = UntypedRows,
  Message = unknown,
  Name extends string = string,
  Method extends string = keyof M & string,
  Private extends Method = never,
>(
  options: ActorOptions<State, M, R, Message, Name, Private, Method, NoInfer<Method>>,
): Actor<State, M, NoInfer<R>, Message, NoInfer<Name>, NoInfer<Private>> {
  const args = Object.fromEntries(Object.keys(options.methods).map((method) => [method, ANY_ARGS]));
  return defineActor({ ...options, args: { ...args, ...options.args } } as never) as never;
}
