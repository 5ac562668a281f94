/** The files of `conclave init kubernetes`, in a real cluster. */

// @full-tier @node-only @alone

import { existsSync } from "node:fs";
import * as assert from "uvu/assert";
import { startKubernetes } from "./cluster.ts";
import { until } from "./sandbox.ts";
import { commandsOf, init, installPodman, lastBackupIn, testDeployment } from "./user.ts";

testDeployment(
  "the pods start a cluster, are updated, restore a backup after all volumes are lost, and force a cluster",
  ["podman", "runc", "iptables", "openssl", "micromamba"],
  async (sandbox, project) => {
    const [build = "", ...others] = await init(sandbox, "kubernetes");
    const follow = (file: string, start: string, backup = ""): Promise<string> =>
      sandbox.run(commandsOf(project, `kubernetes-${file}.yaml`, start).replaceAll("FILE", backup));
    const client = (words: string): Promise<string> =>
      sandbox.run(`kubectl exec shop-0 -- node_modules/.bin/conclave client ${words}`);
    const untilReady = async (): Promise<void> => {
      await sandbox.run("kubectl rollout status --timeout=5m statefulset/shop");
      await until(async () => assert.is((await client("members")).match(/ voter /g)?.length, 3));
    };

    await installPodman(sandbox, project);
    // Projects of Node usually have this file.
    await sandbox.run(`echo node_modules > .dockerignore\n${build}`);
    await sandbox.run("sed -i 's,image: shop,image: localhost/shop:1,' kubernetes*.yaml");
    await startKubernetes(sandbox, "shop");
    try {
      await sandbox.run(others.join("\n"));
      await untilReady();
      await client("put greeting saved");

      // The arguments that a comment has for the time after the first start.
      await sandbox.run(`sed -i -E '/^ +args:/d; s/^( +)# (args:|  --join)/\\1\\2/' kubernetes.yaml
        kubectl apply -f kubernetes.yaml`);
      await untilReady();
      assert.match(await sandbox.run("kubectl get pod shop-0 --output yaml"), "--join");
      const backup = lastBackupIn(await follow("backup", "To save"));

      // The commands delete the volumes of the nodes. That of the backups is lost, too.
      await sandbox.run(`cp /var/lib/kubernetes/volume-*/${backup} .
        kubectl delete -f kubernetes-backup.yaml`);
      await follow("restore", "To restore", backup);
      await untilReady();
      assert.match(await client("get greeting"), "saved");

      await client("put greeting forced");
      await client("get greeting --node shop-1");
      await follow("restore", "To force");
      await untilReady();
      assert.match(await client("get greeting --node shop-2"), "forced");
      assert.is.not(lastBackupIn(await follow("backup", "To save")), backup);
    } catch (error) {
      await sandbox.run(`kubectl get events > /var/log/events.log; kubectl get pods > /var/log/pods.log
        for i in 0 1 2; do kubectl logs shop-$i > /var/log/shop-$i.log || true; done`);
      throw error;
    }
  },
  existsSync("/sys/fs/cgroup/memory") ? null : "with only cgroup v2, the test can't give a kubelet its controllers",
);
