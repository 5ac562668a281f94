/** The HTTP pages on the port of each process. */

import { METRICS_CONTENT_TYPE } from "../../base/codec/prometheus.ts";
import type { Page, PageContent } from "../../base/environment.ts";

export interface PageSources {
  /** Returns why the process is not ready to serve, or null if it is. Default: it is ready. */
  readonly whyNotReady?: () => string | null | Promise<string | null>;
  /** Returns the metrics as text for Prometheus. With null, the process has no such page. Default: an empty page. */
  readonly getMetrics?: (() => string) | null;
}

const toReadiness = (reason: string | null): PageContent =>
  reason === null ? { body: "ok\n" } : { status: 503, body: `not ready: ${reason}\n` };

/**
 * `/livez` and `/readyz` require no right, so that Kubernetes can probe them. They must therefore reveal nothing but
 * the health.
 */
export const createPages = ({ whyNotReady = () => null, getMetrics = () => "" }: PageSources) =>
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
  }) satisfies Record<string, Page>;
