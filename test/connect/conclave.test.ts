/** The shared tests of all backends, with a cluster of Conclave. */

import { withClients } from "../recipes/clients.ts";
import { virtualSuite } from "../support/suite.ts";
import { addSharedTests } from "./shared.ts";

const test = virtualSuite("backends: Conclave");

addSharedTests(test, (body) =>
  withClients((clients, cluster) => body(clients, async () => cluster.kill((await cluster.leader()).id))),
);

test.run();
