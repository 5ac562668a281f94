/**
 * The types of `node:http` that the public API needs. They import nothing, so that a page without the types of Node can
 * import the type of an actor from a file of the server.
 */

/** A server of `node:http` or `node:https`, or a secure server of `node:http2` with `allowHTTP1`. */
export interface HttpServer {
  readonly listening: boolean;
  address(): string | { readonly address: string; readonly port: number } | null;
}

/** A request of `node:http` or `node:http2`. */
export interface HttpRequest {
  readonly httpVersion: string;
  readonly url?: string | undefined;
}

/** A response of `node:http` or `node:http2`. */
export interface HttpResponse {
  writeHead(status: number): unknown;
  end(): unknown;
}
