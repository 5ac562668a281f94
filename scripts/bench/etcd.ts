/** `npm run bench -- etcd`: measures puts, gets and locks beside etcd. */

import { startConclave } from "./compare/conclave.ts";
import { startEtcd } from "./compare/etcd.ts";
import { measureWith, runComparison } from "./compare/run.ts";
import { GETS, LOCKS, PUTS } from "./compare/works.ts";
import { nextFolder, serverVersion } from "./systems.ts";

const SYSTEMS = [() => startConclave(nextFolder()), startEtcd];

await runComparison({
  name: "etcd",
  description: 'Compares puts, gets and locks with etcd, in about six minutes. It needs "etcd" on the PATH.',
  getVersions: () => [serverVersion("etcd")],
  works: { puts: measureWith(PUTS, SYSTEMS), gets: measureWith(GETS, SYSTEMS), locks: measureWith(LOCKS, SYSTEMS) },
});
