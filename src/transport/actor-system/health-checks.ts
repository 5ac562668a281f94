/** The health checks and the metrics, which each process serves over HTTP on its port. */

import { METRICS_CONTENT_TYPE } from "../../base/codec/prometheus.ts";
import type { HandlerResponse, HttpHandler } from "../../base/environment.ts";

export interface HealthSources {
  /** Returns why the process is not ready to serve, or null if it is. Default: it is ready. */
  readonly whyNotReady?: () => string | null | Promise<string | null>;
  /** Returns the metrics as text for Prometheus. With null, the process serves no metrics. Default: an empty text. */
  readonly getMetrics?: (() => string) | null;
}

const toReadiness = (reason: string | null): HandlerResponse =>
  reason === null ? { body: "ok\n" } : { status: 503, body: `not ready: ${reason}\n` };

/**
 * `/livez` and `/readyz` require no right, so that Kubernetes can probe them. They must therefore reveal nothing but
 * the health.
 */
export const createHealthChecks = ({ whyNotReady = () => null, getMetrics = () => "" }: HealthSources) =>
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
  }) satisfies Record<string, HttpHandler>;
