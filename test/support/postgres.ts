/** A real PostgreSQL for slow tests. They fail if it is not installed: `.ci/install` installs it. */

import { PostgresServer } from "../../scripts/bench/postgres-server.ts";
import type { Suite } from "./suite.ts";

export { PostgresServer } from "../../scripts/bench/postgres-server.ts";

/** Returns a function that starts one server for all tests of a suite, when the first of them needs it. */
export function sharedPostgres(
  test: Pick<Suite, "after">,
  settings?: Readonly<Record<string, string>>,
): () => Promise<PostgresServer> {
  let starting: Promise<PostgresServer> | undefined;
  test.after(async () => (await starting?.catch(() => undefined))?.close());
  return () => (starting ??= PostgresServer.start(settings));
}
