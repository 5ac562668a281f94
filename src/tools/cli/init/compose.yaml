# A cluster of three nodes on one host, and backups. It needs Docker Compose 2.23 or later.
# CONCLAVE_SECRET in the file .env is the secret of the cluster. Keep that file out of version control.
# The volume "backups" is on the same host, and `docker compose down --volumes` deletes it: copy the backups elsewhere.
# The nodes and 29 backups share one disk, and each has all waiting jobs. To limit them, set "diskQuotaBytes" below.
#
# To save a backup now, and to list all:
#   docker compose run --rm backup backup --to /backups
#   docker compose run --rm --entrypoint ls backup -l /backups
#
# To restore a backup, which replaces all data of the cluster:
#   docker compose run --rm backup inspect /backups/FILE
#   docker compose down && docker volume rm --force shop-n1 shop-n2 shop-n3
#   docker compose run --rm n1 bootstrap --id n1 --data-dir /data --restore /backups/FILE
#   docker compose up --detach
#
# To force a new cluster from the data of n2, if that of the others is lost for good:
#   docker compose down && docker volume rm --force shop-n1 shop-n3
#   docker compose run --rm n2 bootstrap --id n2 --data-dir /data --force-new-cluster n2
#   docker compose up --detach
name: shop

configs:
  cluster:
    content: |
      {
        "cluster": "shop",
        "nodes": [
          { "id": "n1", "url": "ws://n1:7101", "host": "0.0.0.0" },
          { "id": "n2", "url": "ws://n2:7101", "host": "0.0.0.0" },
          { "id": "n3", "url": "ws://n3:7101", "host": "0.0.0.0" }
        ]
      }

x-conclave: &conclave
  build: .
  environment:
    CONCLAVE_SECRET: ${CONCLAVE_SECRET:?Create a secret with "npx --no-install conclave secret"}
  configs: [{ source: cluster, target: /app/cluster.config.json }]
  restart: unless-stopped
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *conclave
  stop_grace_period: 30s
  healthcheck:
    # The certificate is the cluster's own.
    test:
      - CMD
      - node
      - --eval
      - >-
        require("https").get({ port: 7101, path: "/readyz", rejectUnauthorized: false },
        ({ statusCode }) => process.exit(statusCode === 200 ? 0 : 1))
    interval: 10s

services:
  n1:
    <<: *node
    command: [node, --id, n1, --data-dir, /data]
    volumes: ["n1:/data", "backups:/backups:ro"]
  n2:
    <<: *node
    command: [node, --id, n2, --data-dir, /data]
    volumes: ["n2:/data", "backups:/backups:ro"]
  n3:
    <<: *node
    command: [node, --id, n3, --data-dir, /data]
    volumes: ["n3:/data", "backups:/backups:ro"]
  backup:
    <<: *conclave
    command: [backup, --every, 6h, --to, /backups, --keep, "28"]
    volumes: ["backups:/backups"]

volumes:
  n1: { name: shop-n1 }
  n2: { name: shop-n2 }
  n3: { name: shop-n3 }
  backups:
