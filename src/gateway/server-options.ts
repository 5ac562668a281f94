/** The options that put a gateway on the HTTP server of a program. `join` and `createGateway` both take them. */

import { invalidArgument } from "../base/errors.ts";
import { ownField, ownFields } from "../base/own-fields.ts";
import { redact } from "../base/redact.ts";

/** A server of `node:http` or `node:https`, or a secure server of `node:http2` with `allowHTTP1`. */
export interface HttpServer {
  // Not imported from `node:http`, so that browser code without the types of Node can import the type of an actor.
  readonly listening: boolean;
  address(): string | { readonly address: string; readonly port: number } | null;
}

interface ServerOptions {
  readonly server?: HttpServer | null | undefined;
  readonly path?: string | undefined;
}

/** Avoids a constant for the default, because `@vercel/nft` would deploy the folder of that name from the build host. */
export const gatewayPathOf = (options: Pick<ServerOptions, "path">): string => ownField(options, "path") ?? "/conclave";

/** Only servers of `node:http2` have `updateSettings`. They offer HTTP/1.1 only in a TLS handshake. */
const hasOnlyHttp2 = (server: HttpServer): boolean =>
  "updateSettings" in server && !String(Reflect.get(server, "ALPNProtocols")).includes("http/1.1");

/**
 * @param owner the name of the function that has got the options
 * @throws ConclaveError `INVALID_ARGUMENT`
 */
export function checkServer(owner: string, options: ServerOptions): void {
  const { server, path } = ownFields(options);
  // An application of Express has `on`, but it is not the server.
  if (typeof server?.address !== "function") {
    throw invalidArgument(
      `The option "server" of ${owner} must be a server of node:http. With Express, pass the result of \`app.listen\`. ` +
        "With Fastify, pass `app.server`. In place of Deno.serve or Bun.serve, pass your `fetch` to `serve` of " +
        "@hono/node-server, which returns such a server.",
    );
  }
  if (hasOnlyHttp2(server)) {
    throw invalidArgument(
      `The option "server" of ${owner} must accept HTTP/1.1, which WebSockets need. Use a server of node:http or ` +
        "node:https, or `http2.createSecureServer` with `allowHTTP1: true`.",
    );
  }
  if (path !== undefined && !/^(\/[\w.~-]+)+$/.test(path)) {
    throw invalidArgument(`The option "path" of ${owner} must look like "/conclave", not "${redact(path)}".`);
  }
}
