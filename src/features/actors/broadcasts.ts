/** The option `broadcasts` of `defineActor`. */

/**
 * Declares the type of an actor's broadcasts for TypeScript. It checks nothing at run time.
 *
 * @example
 * ```ts
 * import { defineActor, defineBroadcasts } from "conclave/client";
 * import { testCluster } from "conclave/testing";
 *
 * const room = defineActor({
 *   name: "room",
 *   state: () => ({}),
 *   broadcasts: defineBroadcasts<{ line: string }>(),
 *   methods: { say: ({ broadcast }, line: string) => broadcast({ line }) },
 * });
 * await using cluster = await testCluster({ actors: [room] });
 * const lobby = cluster.client.actor(room, "lobby");
 * await lobby.subscribe(({ line }) => console.log(line.length));
 * ```
 *
 * @typeParam Message the type of a message, which is a union if there are several kinds
 */
export const defineBroadcasts = <Message>(): BroadcastTypes<Message> => ({});

/** The type of an actor's broadcasts, as returned by `defineBroadcasts`. */
export interface BroadcastTypes<Message> {
  /** Never set. It only lets TypeScript infer the type. */
  readonly types?: Message;
}
