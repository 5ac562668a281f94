/** The files of `conclave init docker`, with Docker Compose and podman's service in place of the Docker engine. */

// @full-tier @node-only @alone

import * as assert from "uvu/assert";
import { until } from "./sandbox.ts";
import { commandsOf, init, installPodman, lastBackupIn, testDeployment } from "./user.ts";

testDeployment(
  "the compose file starts a cluster, keeps its backup after all volumes are lost, restores it, and forces a cluster",
  ["podman", "runc", "iptables", "docker-compose"],
  async (sandbox, project) => {
    const [createSecret = "", up = "", status = ""] = await init(sandbox, "docker");
    const follow = (start: string, file = ""): Promise<string> =>
      sandbox.run(commandsOf(project, "compose.yaml", start).replaceAll("FILE", file));
    const client = (words: string): Promise<string> => sandbox.run(status.replace("status", words));
    const untilThreeVote = () => until(async () => assert.is((await client("members")).match(/ voter /g)?.length, 3));

    await installPodman(sandbox, project);
    await sandbox.start("podman", "podman system service --time 0 unix:///run/podman.sock");
    sandbox.profile += "; export DOCKER_HOST=unix:///run/podman.sock DOCKER_BUILDKIT=0";
    await until(() => sandbox.run("test -S /run/podman.sock"));
    await sandbox.run(`${createSecret}\n${up}`);
    await untilThreeVote();
    assert.match(await sandbox.run(status), "leader");
    await until(async () => assert.match(await sandbox.run("docker compose logs backup"), "restored it as a test"));
    await client("put greeting saved");
    const backup = lastBackupIn(await follow("To save a backup"));

    await sandbox.run(`docker compose down; docker volume rm shop-n1 shop-n2 shop-n3; docker compose up --detach`);
    await untilThreeVote();
    await client("put greeting other");
    assert.match(await follow("To save a backup").catch(String), `WRONG_CLUSTER Nothing is saved or removed`);
    assert.is(lastBackupIn(await sandbox.run("docker compose exec backup ls /backups")), backup);

    await follow("To restore", backup);
    await untilThreeVote();
    assert.match(await client("get greeting"), "saved");

    await client("put greeting forced");
    await client("get greeting --node n2");
    await follow("To force");
    await untilThreeVote();
    assert.match(await client("get greeting --node n3"), "forced");
    assert.is.not(lastBackupIn(await follow("To save a backup")), backup);

    // Without a temporary folder.
    const exec = "backup --url ws://n1:7101 --exec 'head -c 21 | tail -c 8'";
    const options = "--rm --read-only --read-only-tmpfs=false --env-file .env --network shop_default";
    assert.match(await sandbox.run(`podman run ${options} shop-backup ${exec}`), "CONCBACK");
  },
);
