/** The HTTP pages on the port of each process. Only nodes also serve the live page. */

import { METRICS_CONTENT_TYPE } from "../../platform/codec/prometheus.ts";
import type { Page, PageContent } from "../../platform/runtime/environment.ts";

export interface PageSources {
  /** Returns why the process is not ready to serve, or null if it is. Default: it is ready. */
  readonly whyNotReady?: () => string | null | Promise<string | null>;
  /** Returns the metrics as text for Prometheus. With null, the process has no such page. Default: an empty page. */
  readonly getMetrics?: (() => string) | null;
  readonly ui?: UiSources | undefined;
}

export interface UiSources {
  /** Returns the live page as HTML. */
  readonly getPage: () => Promise<string>;
  /** Returns a `Recording` (transport/protocol/recording.ts) as JSON. */
  readonly getRecording: (after: number) => string;
  /**
   * Whether a web page from this origin is allowed to read the recording, because the origin is the address of a
   * member.
   */
  readonly isMemberOrigin: (origin: string) => boolean;
}

const toReadiness = (reason: string | null): PageContent =>
  reason === null ? { body: "ok\n" } : { status: 503, body: `not ready: ${reason}\n` };

/**
 * `/livez` and `/readyz` require no right, so that Kubernetes can probe them. They must therefore reveal nothing but
 * the health.
 */
export const createPages = ({ whyNotReady = () => null, getMetrics = () => "", ui }: PageSources) =>
  ({
    "/livez": { right: "none", allowsAnyHost: true, respond: () => ({ body: "ok\n" }) },
    "/readyz": {
      right: "none",
      allowsAnyHost: true,
      respond: () => {
        const reason = whyNotReady();
        return reason instanceof Promise ? reason.then(toReadiness) : toReadiness(reason);
      },
    },
    ...(getMetrics !== null && {
      "/metrics": {
        right: "read",
        respond: () => ({ headers: { "content-type": METRICS_CONTENT_TYPE }, body: getMetrics() }),
      },
    }),
    ...(ui === undefined ? {} : createUiPages(ui)),
  }) satisfies Record<string, Page>;

/**
 * Returns the headers of the live page. They repeat the content security policy of the document, and also forbid other
 * pages to embed it, which only a header can do.
 */
export function getUiHeaders(html: string) {
  const policy = /"content-security-policy" content="([^"]+)"/.exec(html)?.[1] ?? "default-src 'none'";
  return {
    "content-type": "text/html; charset=utf-8",
    "content-security-policy": `${policy}; frame-ancestors 'none'`,
    // The URL of the page can contain a secret, which must not be sent as the referrer.
    "referrer-policy": "strict-origin",
  };
}

const createUiPages = ({ getPage, getRecording, isMemberOrigin }: UiSources) =>
  ({
    "/ui": {
      right: "none",
      respond: () =>
        getPage().then(
          (body) => ({ headers: getUiHeaders(body), body }),
          // `getPage` fails if the page was not built, as in the package on JSR, which has only sources.
          () => ({
            status: 404,
            body: 'This installation does not contain the page. "npx --no-install conclave ui" shows it.\n',
          }),
        ),
    },
    "/ui/recording": {
      right: "admin",
      respond: ({ query, origin }) => {
        const after = Number(query.get("after") ?? 0);
        if (!Number.isSafeInteger(after)) return { status: 400, body: '"after" must be a whole number.\n' };
        const isShared = origin !== null && isMemberOrigin(origin);
        return {
          headers: {
            "content-type": "application/json",
            vary: "origin",
            ...(isShared ? { "access-control-allow-origin": origin } : {}),
          },
          body: getRecording(after),
        };
      },
    },
  }) satisfies Record<string, Page>;
