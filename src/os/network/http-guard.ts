/** Passes an HTTP request to its handler, if the process that sent it has the right that the handler requires. */

import type { IncomingMessage } from "node:http";
import { text } from "node:stream/consumers";
import type { HandlerRequest, HandlerResponse, HttpHandler, ListenOptions } from "../../base/environment.ts";
import { messageOf } from "../../base/errors.ts";
import { ownFields } from "../../base/own-fields.ts";
import { admit } from "../../security/admission.ts";
import type { Verifier } from "../../security/authenticator.ts";
import { findMissingRight, type Right } from "../../security/rights.ts";
import { channelOf } from "./exposure.ts";
import { findHostDenial } from "./origins.ts";
import { headerOf, MAX_BODY_BYTES } from "./requests.ts";
import type { UnauthenticatedConnections } from "./unauthenticated.ts";

/** The HTTP status for a connection that is not admitted. */
export const REJECTION_STATUS = { forbidden: 403, "plain-text": 426 } as const;

export type GuardedHandler = (request: IncomingMessage) => Promise<HandlerResponse>;

/** Returns the handlers of a listener, by path. Each checks the right of a request first. */
export function guardHandlers(
  options: ListenOptions,
  unauthenticated: UnauthenticatedConnections,
): Record<string, GuardedHandler> {
  const guard =
    (handler: HttpHandler): GuardedHandler =>
    (request) => {
      unauthenticated.add(request.socket);
      return respond(ownFields(handler), request, options);
    };
  return Object.fromEntries(Object.entries(options.handlers ?? {}).map(([path, handler]) => [path, guard(handler)]));
}

async function respond(
  handler: HttpHandler,
  request: IncomingMessage,
  options: ListenOptions,
): Promise<HandlerResponse> {
  const { method = "GET", right, respond } = handler;
  const allowed = method === "GET" ? ["GET", "HEAD"] : [method];
  if (!allowed.includes(request.method ?? "")) {
    return { status: 405, headers: { allow: allowed.join(", ") }, body: `Use ${method}.\n` };
  }
  const admission = admit(options.security, channelOf(request, options.security));
  const isAdmitted = admission.type === "admitted";
  // A handler that needs no right can be requested without TLS, because the request contains no secret.
  if (!isAdmitted && (admission.type === "forbidden" || right !== "none")) {
    return { status: REJECTION_STATUS[admission.type], body: `Access denied: ${admission.reason}.\n` };
  }
  const hostDenial = handler.allowsAnyHost ? null : findHostDenial(request, options);
  if (hostDenial !== null) return { status: 403, body: `Access denied: ${hostDenial}.\n` };
  const authorization = headerOf(request, "authorization") ?? "";
  const denial = isAdmitted ? findRightDenial(admission.verifier, right, authorization) : null;
  if (denial === null) {
    const host = headerOf(request, "host") ?? "";
    const origin = headerOf(request, "origin");
    const withBody = (body: string): HandlerRequest => ({
      // A query can be slow to parse, and the handlers that need no right have no use for it.
      get query() {
        return new URLSearchParams(request.url?.split("?").at(1));
      },
      host,
      origin,
      body,
    });
    if (method === "GET") return respond(withBody(""));
    // Checking the header is enough, because the HTTP parser reads no more bytes than the header states.
    const isBounded = Number(headerOf(request, "content-length")) <= MAX_BODY_BYTES;
    if (!isBounded) return { status: 413, body: `Send at most ${MAX_BODY_BYTES} bytes.\n` };
    return respond(withBody(await text(request)));
  }
  const { status, reason } = denial;
  const headers = status === 401 ? { "www-authenticate": "Bearer" } : {};
  return {
    status,
    headers,
    body: `Access denied: ${reason}\nThis page requires a secret with the right "${right}".\n`,
  };
}

interface HandlerDenial {
  /** 401 without a valid secret, 403 if the secret lacks the right. */
  readonly status: 401 | 403;
  readonly reason: string;
}

/**
 * Returns why a request is denied, or null if it is allowed.
 *
 * @param authorization the header `Authorization`, with a derived secret: `Bearer conclave-access-…`
 */
export function findRightDenial(verifier: Verifier, required: Right, authorization = ""): HandlerDenial | null {
  if (required === "none") return null;
  try {
    const identity = verifier.identifyBearer(/^Bearer +(\S+)$/i.exec(authorization)?.[1] ?? null);
    const reason = findMissingRight(identity, required);
    return reason === null ? null : { status: 403, reason };
  } catch (error) {
    return { status: 401, reason: messageOf(error) };
  }
}
