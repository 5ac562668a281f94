/**
 * The secrets and tokens with which the adversary attacks, and the messages that each of them allows. On purpose, this
 * file uses neither the tables of rights nor the code that checks tokens, so a new message counts as forbidden.
 */

import { deriveBytes, parseSecret, type Secret } from "../../../../src/platform/security/secret.ts";
import { SecretAuthenticator } from "../../../../src/platform/security/secret-authenticator.ts";
import type { Security } from "../../../../src/platform/security/security.ts";
import { SECURITY_DEFAULTS } from "../../../../src/platform/security/security.ts";
import { decodeList } from "../../../../src/transport/protocol/entry.ts";
import { MAX_QUERIES, type NodeMessage } from "../../../../src/transport/protocol/node.ts";
import { targetOf } from "../../../../src/transport/protocol/target.ts";
import type { TopicRequest } from "../../../../src/transport/protocol/topics.ts";
import { CLIENT_SECURITY, createSecretWith, type SimulatedGrant } from "../../cluster/secrets.ts";
import { CLIENT_GRANT } from "../features/tokens.ts";
import { ADVERSARY, allowFor, INTRUDER, isOwn, PUBLIC, USER_TYPE } from "./names.ts";

export interface Credentials {
  readonly name: string;
  readonly createSecurity: () => Security | undefined;
}

export interface Role extends Credentials {
  readonly canConnect: boolean;
  readonly canReadAll: boolean;
  readonly allowsMessage: (message: NodeMessage) => boolean;
  readonly allowsRequest: (request: TopicRequest) => boolean;
}

const TOKEN_GRANT = { id: INTRUDER, subject: ADVERSARY, allow: allowFor(ADVERSARY) };
const READ_GRANT = { ...TOKEN_GRANT, right: "read", allow: "all" } as const;
const ADMIN_GRANT = { right: "admin", allow: "all" };
const ALL_NAMES = { allow: { keys: [""], topics: [""], actors: [""] } };

const FOR_ALL: readonly NodeMessage["type"][] = ["subscribe", "members", "end-poll"];
const READING: readonly NodeMessage["type"][] = [...FOR_ALL, "status", "metrics", "queries", "poll"];
const WRITING: readonly NodeMessage["type"][] = [
  ...READING,
  "open-session",
  "keep-session",
  "renew-lease",
  "commands",
  "wait",
  "end-wait",
];
const LISTENING: readonly TopicRequest["type"][] = [
  ...(["subscribe", "subscribe-answers", "subscribe-broadcasts", "unsubscribe"] as const),
  ...(["watch-members", "unwatch-members", "ask-executor"] as const),
];

const securityOf = (secret: Secret): Security => ({
  ...SECURITY_DEFAULTS,
  authenticator: new SecretAuthenticator({ secrets: [secret] }),
});

/** Returns a secret or token. Its holder has appended further grants, without the checks of `deriveSecret`. */
function derive(grant: SimulatedGrant, ...appended: readonly object[]): Secret {
  const given = parseSecret(createSecretWith(grant));
  const texts = appended.map((one) => JSON.stringify(one));
  return { ...given, grants: [...given.grants, ...texts], bytes: deriveBytes(given.parent, texts) };
}

const isCallable = (name: string): boolean => isOwn(name) || name === PUBLIC.calledActor;

function isTokenQuery(query: Uint8Array): boolean {
  const { type, machine, name, keys } = targetOf(query);
  const [key = ""] = keys;
  if (keys.length !== 1) return false;
  switch (`${machine}.${type === "query" ? name : `(${type})`}`) {
    case ".get":
      return isOwn(key) || key === PUBLIC.key;
    case ".list":
    case ".changes":
      return key.startsWith(`${ADVERSARY}/`);
    case "actors.(interface)":
      return true;
    case "actors.(changes)":
    case "actors.placement":
      return key === `${USER_TYPE}/`;
    case "actors.generation":
      return isCallable(key);
    default:
      return false;
  }
}

/** Returns the role of a token for the adversary's names. */
export const tokenRole = (right: "read" | "write", subject = ADVERSARY): Role => ({
  name: `a token with the right "${right}"`,
  canConnect: true,
  canReadAll: false,
  createSecurity: () => securityOf(derive({ ...TOKEN_GRANT, right, subject })),
  allowsMessage(message) {
    if (message.type === "queries") return decodeList(message.queries, MAX_QUERIES).every(isTokenQuery);
    return message.type === "poll" ? isTokenQuery(message.query) : FOR_ALL.includes(message.type);
  },
  allowsRequest({ type, topic }) {
    if (type === "subscribe") return isOwn(topic) || topic === PUBLIC.topic;
    if (type === "subscribe-broadcasts") return isOwn(topic) || topic === PUBLIC.subscribedActor;
    if (type === "call" || type === "signal") return right === "write" && isCallable(topic);
    return type === "subscribe-answers" || type === "unsubscribe";
  },
});

/** The holder of this secret has appended a grant with all rights, which must gain it nothing. */
export const READER: Role = {
  name: "a secret that only reads",
  canConnect: true,
  canReadAll: true,
  createSecurity: () => securityOf(derive(READ_GRANT, ADMIN_GRANT)),
  allowsMessage: ({ type }) => READING.includes(type),
  allowsRequest: ({ type }) => LISTENING.includes(type),
};

export const writerRole = (id: string): Role => ({
  ...READER,
  name: "the secret of a client",
  createSecurity: () => securityOf(derive({ ...CLIENT_GRANT, id, subject: ADVERSARY }, ADMIN_GRANT)),
  allowsMessage: ({ type }) => WRITING.includes(type),
  allowsRequest: () => true,
});

/** The processes that must get no reply to any message. */
export const STRANGERS: readonly Role[] = Object.entries<Role["createSecurity"]>({
  "a process without a secret": () => undefined,
  "an expired token": () => securityOf(derive({ ...TOKEN_GRANT, expiresAt: 1 })),
  "an expired secret": () => securityOf(derive({ ...CLIENT_GRANT, id: INTRUDER, expiresAt: 1 }, ADMIN_GRANT)),
  "a token with a replaced grant": () => securityOf({ ...derive(TOKEN_GRANT), grants: [JSON.stringify(ALL_NAMES)] }),
  "a token without its grant": () => securityOf({ ...derive(TOKEN_GRANT), grants: [] }),
  "a token that is derived from a token": () => securityOf(derive(TOKEN_GRANT, ALL_NAMES)),
  "a secret that is derived from a token": () => securityOf(derive(TOKEN_GRANT, ADMIN_GRANT)),
  "a secret with a second subject": () => securityOf(derive(READ_GRANT, { ...ADMIN_GRANT, subject: "other" })),
}).map(([name, createSecurity]) => ({
  ...{ name, createSecurity, canConnect: false, canReadAll: false },
  ...{ allowsMessage: () => false, allowsRequest: () => false },
}));

/** All secrets and tokens that must not open a link for another client. */
export const BELOW_NODE: readonly Credentials[] = [
  ...[tokenRole("read"), tokenRole("write"), READER, writerRole(INTRUDER), ...STRANGERS],
  { name: "the secret of an administrator", createSecurity: () => CLIENT_SECURITY },
  {
    name: "a secret to which its holder has added the right of nodes",
    createSecurity: () => securityOf(derive(READ_GRANT, { ...ADMIN_GRANT, right: "node" })),
  },
];
