/** The shared tests of all backends, with a cluster of Conclave. */

import { virtualSuite } from "../support/suite.ts";
import { addSharedTests } from "./base-client-suite.ts";
import { withClients } from "./clients.ts";

const test = virtualSuite("backends: Conclave");

addSharedTests(test, (body) =>
  withClients((clients, cluster) => body(clients, async () => cluster.kill((await cluster.leader()).id))),
);

test.run();
