/** The files of `conclave init systemd` on three hosts of systemd-nspawn, and Prometheus as the guide sets it up. */

// @full-tier @node-only @alone

import * as assert from "uvu/assert";
import { baseSystem, debianPackages } from "./downloads.ts";
import { quote, type Sandbox, until } from "./sandbox.ts";
import { commandsOf, guideBlock, init, lastBackupIn, testDeployment } from "./user.ts";

const IDS = ["n1", "n2", "n3"];

/** Boots a host with the address that the guide gives its node, and with the project in /opt/shop. */
async function boot(sandbox: Sandbox, id: string): Promise<void> {
  const root = `/var/lib/hosts/${id}`;
  await sandbox.run(`mkdir -p ${root}{,-upper,-work}
    mount -t overlay overlay -o lowerdir=${await baseSystem()},upperdir=${root}-upper,workdir=${root}-work ${root}
    cp -a . ${root}/opt/shop
    echo ${id} > ${root}/etc/hostname
    echo 127.0.0.1 localhost ${id} > ${root}/etc/hosts
    ip netns add ${id}
    ip link add ${id} type veth peer name eth0 netns ${id}
    ip link set ${id} master lan up
    ip -n ${id} address add 10.0.0.${id.slice(1)}/24 dev eth0
    ip -n ${id} link set lo up
    ip -n ${id} link set eth0 up`);
  // Each systemd needs a cgroup of its own.
  await sandbox.start(
    id,
    `for group in /sys/fs/cgroup{,/systemd,/unified}; do
      if [ -e $group/cgroup.procs ]; then mkdir $group/${id}; echo 0 > $group/${id}/cgroup.procs; fi
    done
    echo $BASHPID > /run/${id}.pid
    exec systemd-nspawn --boot --register=no --keep-unit --network-namespace-path=/run/netns/${id} -D ${root}`,
  );
}

testDeployment(
  "the systemd units start a cluster that root has bootstrapped, restore a backup, force a cluster, and are monitored",
  ["systemd-nspawn"],
  async (sandbox, project) => {
    const on = (id: string, commands: string): Promise<string> =>
      sandbox.run(`pid=$(cat /run/${id}.pid)
        nsenter --all --target $(cat /proc/$pid/task/$pid/children) env -i PATH=/usr/local/bin:/usr/bin NO_COLOR=1 \\
          bash -e -o pipefail -c ${quote(`cd /opt/shop\n${commands}`)}`);
    const unit = (start: string): string => commandsOf(project, "conclave@.service", start);
    const conclave = (words: string): Promise<string> =>
      on("n1", `CONCLAVE_SECRET_FILE=/etc/conclave.secret node_modules/.bin/conclave ${words}`);
    const untilThreeVote = () =>
      until(async () => assert.is((await conclave("client members")).match(/ voter /g)?.length, 3));
    const deleteData = async (...ids: readonly string[]): Promise<void> => {
      for (const id of ids) await on(id, unit("To delete").replaceAll("n1", id));
    };
    const start = async (...ids: readonly string[]): Promise<void> => {
      for (const id of ids) await on(id, `systemctl start conclave@${id}`);
    };
    const backUp = (): Promise<string> => on("n1", commandsOf(project, "conclave-backup.service", "To save"));

    const [createSecret = "", copyUnits = "", enable = "", enableTimer = ""] = await init(sandbox, "systemd");
    await sandbox.write("cluster.config.json", guideBlock('"cluster": "shop"'));
    for (const id of IDS) await boot(sandbox, id);
    for (const id of IDS) await until(() => on(id, "systemctl is-active multi-user.target"));
    await on("n1", createSecret);
    await sandbox.run("for id in n2 n3; do cp -p /var/lib/hosts/{n1,$id}/etc/conclave.secret; done");
    for (const id of IDS) await on(id, copyUnits);

    try {
      // n3 is missing, so n1 waits, and has files of its own when root adds others.
      await on("n1", enable);
      await until(() => on("n1", "journalctl --unit conclave@n1 | grep 'listening on'"));
      await on("n1", `systemctl stop conclave@n1\n${guideBlock("conclave bootstrap --id n1")}`);
      await start("n1");
      await on("n2", enable.replace("n1", "n2"));
      await until(() => conclave("client put greeting saved"));
      await on("n3", enable.replace("n1", "n3"));
      await untilThreeVote();
      assert.match(
        await on("n1", "npx --no-install conclave client status").catch(String),
        /SECRET_REQUIRED .*Set CONCLAVE_SECRET/,
      );
      await on("n1", enableTimer);
      const backup = lastBackupIn(await backUp());

      await deleteData(...IDS);
      await start(...IDS);
      await untilThreeVote();
      assert.match(await backUp().catch(String), "conclave-backup.service failed");
      await until(() => on("n1", "journalctl --unit conclave-backup | grep 'WRONG_CLUSTER Nothing is saved'"));

      await deleteData(...IDS);
      await on("n1", unit("To restore").replace("FILE", `/var/lib/conclave-backup/${backup}`));
      await start("n2", "n3");
      await untilThreeVote();
      assert.match(await conclave("client get greeting"), "saved");

      await conclave("client put greeting forced");
      await conclave("client get greeting --node n2");
      await deleteData("n1", "n3");
      assert.match(unit("To force"), guideBlock("--force-new-cluster").replace("npx --no-install conclave", "").trim());
      await on("n2", unit("To force"));
      await start("n1", "n3");
      await untilThreeVote();
      assert.match(await conclave("client get greeting --node n3"), "forced");
      assert.is.not(lastBackupIn(await backUp()), backup);
    } catch (error) {
      for (const id of IDS) await sandbox.write(`/var/log/${id}.log`, await on(id, "journalctl --lines 12"));
      throw error;
    }

    // By names that the nodes do not know.
    await sandbox.run(`echo 10.0.0.1 first.example > /run/hosts; mount --bind /run/hosts /etc/hosts
      mkdir -p /etc/prometheus
      export CONCLAVE_SECRET_FILE=/var/lib/hosts/n1/etc/conclave.secret
      ${guideBlock("conclave certificate")}`);
    const config = guideBlock("scrape_configs").replace("10.0.0.1", "first.example");
    await sandbox.write("/etc/prometheus/prometheus.yml", `global: { scrape_interval: 1s }\n${config}`);
    const programs = `${await debianPackages("prometheus")}/usr/bin`;
    await sandbox.start("prometheus", `${programs}/prometheus --config.file /etc/prometheus/prometheus.yml`);
    const recent = "count(time() - conclave_backup_last_success_timestamp_seconds < 3600)";
    const query = `${programs}/promtool query instant http://127.0.0.1:9090 '${recent}'`;
    await until(async () => assert.match(await sandbox.run(query), "=> 3 @"));
  },
);
