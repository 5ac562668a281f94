/**
 * Lists every message that an end user with an access token can send, apart from the messages that find the leader.
 * Every other message gets `FORBIDDEN`, so a new feature is closed to tokens. None of these messages adds
 * an entry to the log. For the call of an actor, the process that runs the actor saves the changes with its own secret.
 */

import { checkSize, shorten } from "../../platform/errors.ts";
import { NOT_FOR_TOKENS, type Permission, type Token } from "../../platform/security/rights.ts";
import type { TokenAccess } from "../../transport/mailbox/index.ts";
import { decodeList } from "../../transport/protocol/entry.ts";
import { MAX_QUERIES, type NodeMessage } from "../../transport/protocol/node.ts";
import { type Target, targetOf } from "../../transport/protocol/target.ts";
import { ACTORS, type TopicRequest } from "../../transport/protocol/topics.ts";

/** A query about actors has only a name. Its size is limited because the node decodes all its arguments. */
const MAX_ACTOR_QUERY_BYTES = 4 * 1024;
const MAX_QUOTED_LENGTH = 100;
/** Matches the name of a type of actors, such as `room/`. */
const ACTOR_TYPE = /^[^/]+\/$/;

export const NODE_TOKEN_ACCESS: TokenAccess<NodeMessage> = {
  isWatch: ({ type }) => type === "poll",
  findDenial(message, token) {
    switch (message.type) {
      case "queries":
        return decodeList(message.queries, MAX_QUERIES).reduce<string | null>(
          (denial, query) => denial ?? findQueryDenial(query, token),
          null,
        );
      case "poll":
        return findQueryDenial(message.query, token);
      case "end-poll":
        return null;
      default:
        return NOT_FOR_TOKENS;
    }
  },
};

export const TOPICS_TOKEN_ACCESS: TokenAccess<TopicRequest> = {
  isWatch: () => false,
  findDenial({ type, topic }, token) {
    switch (type) {
      case "subscribe":
        return findMissingName(token, "subscribeToTopic", topic);
      case "subscribe-broadcasts":
        // Names without a slash are not actors. The processes of a program use them among themselves.
        return topic.includes("/") ? findMissingName(token, "subscribeToActor", topic) : NOT_FOR_TOKENS;
      case "call":
      case "signal":
        return findMissingName(token, "callActor", topic);
      case "subscribe-answers":
      case "unsubscribe":
        return null;
      default:
        return NOT_FOR_TOKENS;
    }
  },
};

function findQueryDenial(query: Uint8Array, token: Token): string | null {
  const target = targetOf(query);
  const [key, ...others] = target.keys;
  if (key === undefined || others.length > 0) return NOT_FOR_TOKENS;
  if (target.machine === "") return findKeyDenial(target, key, token);
  if (target.machine !== ACTORS) return NOT_FOR_TOKENS;
  checkSize("query", query.byteLength, MAX_ACTOR_QUERY_BYTES);
  return findActorDenial(target, key, token);
}

function findKeyDenial({ type, name }: Target, key: string, token: Token): string | null {
  if (type !== "query") return NOT_FOR_TOKENS;
  if (name === "get") return findMissingName(token, "readKey", key);
  if (name !== "list" && name !== "changes") return NOT_FOR_TOKENS;
  const isAllowed = token.names.readKey.some((allowed) => coversPrefix(allowed, key));
  return isAllowed ? null : notAllowed("reading all keys that begin with", key);
}

/** Allows the queries that a client needs before it can call an actor, or subscribe to it. They reveal no state. */
function findActorDenial({ type, name }: Target, key: string, token: Token): string | null {
  if (type === "query" && name === "generation") return findMissingName(token, "callActor", key);
  const isPlacement = type === "changes" || (type === "query" && name === "placement");
  if (!isPlacement || !ACTOR_TYPE.test(key)) return NOT_FOR_TOKENS;
  const isOfType = (allowed: string): boolean => allowed === "" || allowed.startsWith(key);
  const { callActor, subscribeToActor } = token.names;
  return callActor.some(isOfType) || subscribeToActor.some(isOfType) ? null : notAllowed("any actor in", key);
}

const ACTIONS: Readonly<Record<Permission, string>> = {
  readKey: "reading the key",
  subscribeToTopic: "subscribing to the topic",
  subscribeToActor: "subscribing to the actor",
  callActor: "calling the actor",
};

function findMissingName({ names }: Token, permission: Permission, name: string): string | null {
  const isAllowed = names[permission].some((allowed) => allowed === name || coversPrefix(allowed, name));
  return isAllowed ? null : notAllowed(ACTIONS[permission], name);
}

/** Whether a name in `allow` stands for all names that begin with `prefix`. */
const coversPrefix = (allowed: string, prefix: string): boolean =>
  (allowed === "" || allowed.endsWith("/")) && prefix.startsWith(allowed);

const notAllowed = (action: string, name: string): string =>
  `The token does not allow ${action} ${JSON.stringify(shorten(name, MAX_QUOTED_LENGTH))}. Check its \`allow\`.`;
