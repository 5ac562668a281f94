/** `conclave copy`: copies the state of a cluster to etcd, or back, while programs use it. */

import type { Command } from "commander";
import { type Copied, copyState } from "../../backends/etcd/copy.ts";
import { connect, type EtcdClient } from "../../backends/etcd/index.ts";
import { counted } from "../../backends/etcd/left-behind.ts";
import { invalidArgument } from "../../base/errors.ts";
import { realEnvironment } from "../../os/real-environment.ts";
import { addresses, onStop } from "./processes/command.ts";
import { connectByOptions, withClusterOptions } from "./processes/connect.ts";

export const define = (command: Command) =>
  withClusterOptions(command)
    .description(
      "Copies all keys, and then each change, until Ctrl-C. Then it compares all keys, and copies the results of " +
        "once, the entries of Keyv, the last runs of cron jobs and the rate limits. It fails if the new store can't " +
        "carry something, such as jobs or actors, and names it. " +
        "Locks and leases are not copied.\n\n" +
        "The environment variables of etcdctl name the user and the certificates for etcd: " +
        "ETCDCTL_USER=NAME:PASSWORD, ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY.",
    )
    .option(
      "--to-etcd <url>",
      "copy from the cluster to etcd, such as http://10.0.0.1:2379; can be repeated",
      addresses,
    )
    .option("--from-etcd <url>", "copy from etcd to the cluster; can be repeated", addresses)
    .option("--prefix <text>", 'the option "prefix" of the programs that use etcd', "")
    .option("--replace", "replace the keys of the target, which must be empty otherwise", false)
    .option("--leave-behind", "go on although the new store can't carry all state", false);

export async function run(command: ReturnType<typeof define>): Promise<void> {
  const values = command.opts();
  const { toEtcd: to, fromEtcd: from, prefix, replace, leaveBehind } = values;
  if ((to === undefined) === (from === undefined)) throw invalidArgument("Use either --to-etcd or --from-etcd.");
  const etcd = await connectToEtcd(to ?? from ?? [], prefix);
  const { client } = await connectByOptions(values);
  const stopping = new AbortController();
  onStop(() => stopping.abort());
  // After the first Ctrl-C, the final comparison might wait for a store that is down. A second Ctrl-C ends that wait.
  let interrupts = 0;
  process.on("SIGINT", () => {
    if (++interrupts > 1) process.exit(1);
  });
  const copied = await copyState({
    environment: realEnvironment,
    source: to === undefined ? etcd : client,
    target: to === undefined ? client : etcd,
    replace,
    leaveBehind,
    signal: stopping.signal,
    onFollowing: (keys) => {
      console.log(`copied ${counted(keys, "key")}, and now copies each change`);
      console.log("stop the programs that write to the old store, and then press Ctrl-C");
    },
  });
  report(copied);
  await Promise.all([client.close(), etcd.close()]);
  process.exit(0);
}

function report({ keys, onceResults, cacheEntries, cronJobs, rateLimits, leftBehind }: Copied): void {
  const features = [
    counted(onceResults, "result of once", "results of once"),
    counted(cacheEntries, "entry of Keyv", "entries of Keyv"),
    counted(cronJobs, "last run of a cron job", "last runs of cron jobs"),
    counted(rateLimits, "key of a rate limit", "keys of rate limits"),
  ];
  console.log(`copied ${features.join(", ")}`);
  for (const line of leftBehind) console.log(`not copied: ${line}`);
  const rest =
    leftBehind.length === 0
      ? "the new store has everything but locks and leases"
      : `the new store lacks the ${counted(leftBehind.length, "item")} above, and locks and leases`;
  console.log(`verified ${counted(keys, "key")}: ${rest}`);
}

function connectToEtcd(nodes: readonly string[], prefix: string): Promise<EtcdClient> {
  const { ETCDCTL_USER: user, ETCDCTL_CACERT: ca, ETCDCTL_CERT: cert, ETCDCTL_KEY: key } = process.env;
  const [, name = "", password = ""] = /^([^:]+):(.*)$/s.exec(user ?? "") ?? [];
  if (user !== undefined && name === "") throw invalidArgument("Set ETCDCTL_USER to NAME:PASSWORD, or remove it.");
  const files = Object.entries({ ca, cert, key }).filter(([, path]) => path !== undefined);
  return connect({
    nodes,
    prefix,
    // Sets no limits, because the programs might have raised their limits. Only etcd decides what is too large.
    maxKeyBytes: Number.MAX_SAFE_INTEGER,
    maxValueBytes: Number.MAX_SAFE_INTEGER,
    ...(user === undefined ? {} : { user: { name, password } }),
    ...(files.length === 0 ? {} : { tls: Object.fromEntries(files) }),
  });
}
