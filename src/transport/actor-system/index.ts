/** Actors: named mailboxes that are reached the same way in this process and in others. */

export type * from "./actor.ts";
export { unreachable } from "./asks.ts";
export { routeTo } from "./links.ts";
export { type Codec, isUrl, NO_RESPONSE, normalizeUrl, type Protocol, packed, variants } from "./protocol.ts";
export { encodeTell } from "./remote.ts";
export { type ActorEvent, ActorSystem, ignoreErrors, type SystemOptions } from "./system.ts";
