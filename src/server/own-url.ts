/** Passes the URL of a node or directory to its listener, for the check of the header `Host`. */

import type { ClientEnvironment } from "../platform/runtime/environment.ts";

/** Returns an environment whose listener knows the URL of the process, and so accepts the host name in it. */
export function withOwnUrl(environment: ClientEnvironment, url: string): ClientEnvironment {
  const { network } = environment;
  return {
    ...environment,
    network: {
      connect: (to, options, handlers) => network.connect(to, options, handlers),
      listen: (options, accept) => network.listen({ ...options, url }, accept),
    },
  };
}
