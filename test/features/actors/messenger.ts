import type { Messenger } from "../../../src/features/actors/messages.ts";
import type { Client } from "../../../src/features/client.ts";

/** Returns the messenger of a client, with some of its functions replaced. */
export const messengerOf = ({ messenger }: Client, replaced: Partial<Messenger>): Messenger => ({
  send: (...args) => messenger.send(...args),
  listen: (...args) => messenger.listen(...args),
  presence: (...args) => messenger.presence(...args),
  ...replaced,
});
