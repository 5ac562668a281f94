/**
 * The types that follow from the definition of a queue. `D` is `QueueDefinition` itself for a queue without one.
 *
 * In a conditional type, `D` may occur only before `extends`. Otherwise the compiler would treat `D` as invariant, and a
 * function for any `Job` or `Queue` would not accept one with a definition.
 */

import type { StandardSchema } from "../../machine/typed/definition.ts";
import type { QueueDefinition } from "./definition.ts";
import type { CalledChild, ChildJob } from "./options.ts";

type TypesOf<Schema extends StandardSchema | undefined> = NonNullable<NonNullable<Schema>["~standard"]["types"]>;

/** Selects `Else` for `unknown`, which is the output where a definition has no schema. */
// biome-ignore lint/suspicious/noConfusingVoidType: `void` is the output of a schema such as `z.void()`.
type IfKnown<Type, Then, Else> = [Type] extends [object | PropertyKey | bigint | boolean | null | void] ? Then : Else;

export type DataOutput<D extends QueueDefinition> = TypesOf<D["data"]>["output"];

/** The data as producers pass it, and as the cluster stores it. `T` applies without a schema. */
export type DataInput<D extends QueueDefinition, T = unknown> = IfKnown<DataOutput<D>, TypesOf<D["data"]>["input"], T>;

export type ResultInput<D extends QueueDefinition> = TypesOf<D["result"]>["input"];

/** `R` applies without a schema. */
export type ResultOutput<D extends QueueDefinition, R = unknown> = IfKnown<
  TypesOf<D["result"]>["output"],
  TypesOf<D["result"]>["output"],
  R
>;

/** The return value of a worker's function. The function can also return the call that has ended its attempt. */
// biome-ignore lint/suspicious/noConfusingVoidType: `moveToDelayed` and similar calls return `Promise<void>`.
export type WorkResult<D extends QueueDefinition> = ResultInput<D> | PromiseLike<ResultInput<D> | void>;

type Messages<D extends QueueDefinition> = NonNullable<D["messages"]>;

type Word<D extends QueueDefinition> = keyof Messages<D> & string;

/** Selects `Else` if the definition has no `messages`. Their names then have the type `string`, which can be empty. */
type IfHasMessages<D extends QueueDefinition, Then, Else> = Word<D> extends `${infer _First}${string}` ? Then : Else;

export type MessageName<D extends QueueDefinition> = IfHasMessages<D, Word<D> | `${Word<D>} ${string}`, string>;

type MessageTypes<D extends QueueDefinition, Name extends string> = TypesOf<
  Messages<D>[Name extends `${infer First} ${string}` ? First : Name]
>;

export type MessageInput<D extends QueueDefinition, Name extends string> = MessageTypes<D, Name>["input"];

/** `M` applies without a schema. */
export type MessageOutput<D extends QueueDefinition, Name extends string, M> = IfHasMessages<
  D,
  MessageTypes<D, Name>["output"],
  M
>;

type ChildQueue = NonNullable<ChildJob["queue"]>;

/** The definition that applies to a child whose option `queue` has the type `Q`, which is `unknown` without the option. */
type ChildDefinition<Q, Parent extends QueueDefinition> = unknown extends Q
  ? Parent
  : Q extends { readonly definition: infer D extends QueueDefinition }
    ? D
    : Q extends QueueDefinition
      ? Q
      : QueueDefinition;

/** A child whose `data` has the type that its `queue` needs. */
export type TypedChild<Child extends CalledChild, Q, Parent extends QueueDefinition> = Omit<Child, "queue" | "data"> & {
  readonly queue?: Q & ChildQueue;
  readonly data: NoInfer<DataInput<ChildDefinition<Q, Parent>>>;
};

/** The children of a job, by the types of their options `queue`. */
export type TypedChildren<Queues extends readonly unknown[], Parent extends QueueDefinition> = {
  readonly [I in keyof Queues]: TypedChild<ChildJob, Queues[I], Parent>;
};

/** A call such as `job.child<number>(…)` infers no type for `queue`, so its child can have any queue. */
export type DefaultChildQueue<R> = unknown extends R ? unknown : ChildQueue;

/** The result of `job.child`. A parent with schemas does not infer `R`, because that would change `DefaultChildQueue`. */
export type ChildOutput<Q, Parent extends QueueDefinition, R> = ResultOutput<
  ChildDefinition<Q, Parent>,
  IfKnown<DataOutput<Parent> & ResultOutput<Parent>, NoInfer<R>, R>
>;
