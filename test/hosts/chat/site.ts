/** The hosts of the guide to load balancers, and nginx with the configuration in that guide. */

import { execFileSync, spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import * as https from "node:https";
import * as path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as assert from "uvu/assert";
import { quote, readGuide, start } from "../../deployments/guide.ts";
import { writeFiles } from "../../deployments/project.ts";
import { POLL_MS } from "../../end-to-end/cluster.ts";
import { Host } from "../hosts.ts";

const PUBLIC_NAME = "app.example.com";
export const ORIGIN = `https://${PUBLIC_NAME}`;
export const PUBLIC_URL = `wss://${PUBLIC_NAME}/conclave`;
/** The port of the servers in the guide. */
export const PORT = 3000;

/** The reason for skipping tests that need nginx; null if it is installed. */
export const NO_NGINX = spawnSync("nginx", ["-v"]).error ? 'nginx is not installed. ".ci/install" installs it' : null;

export type Balancing = "round-robin" | "sticky";

export class Site {
  readonly proxy = new Host(PUBLIC_NAME);
  readonly servers = [new Host("a"), new Host("b"), new Host("c")] as const;
  /** The text of the guide, with the addresses of these hosts. */
  readonly guide = readGuide("run-behind-a-load-balancer").replaceAll(
    /10\.0\.0\.(\d)/g,
    (_, last: string) => (this.servers[Number(last) - 1] ?? this.proxy).address,
  );

  /** Returns a host that can reach the proxy, but no server. */
  addVisitor(name: string): Host {
    const host = new Host(name);
    host.removeRoutes(this.servers);
    return host;
  }
}

/** The files of nginx that the guide does not show. */
const MAIN_CONFIG = `daemon off;
master_process off;
user root;
pid nginx.pid;
events {}
http {
  log_format servers "$remote_addr $upstream_addr";
  access_log access.log servers;
  ${["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((name) => `${name}_temp_path ${name};`).join(" ")}
  include app.conf;
}`;

export interface Nginx {
  /** The path of its self-signed certificate. */
  readonly certificateFile: string;
  /** Returns the servers to which nginx has passed the finished requests of a host. */
  listServersOf(visitor: Host): string[];
}

/**
 * Runs nginx until the end of the test.
 *
 * @param servers the addresses and ports that replace those in the guide, in the same order
 */
export async function startNginx(
  site: Site,
  folder: string,
  servers: readonly string[],
  balancing: Balancing,
): Promise<Nginx> {
  const remaining = [...servers];
  const config = quote("upstream app {", "```", site.guide)
    .replaceAll(/^ {2}server [\d.:]+(.*)$/gm, (_, rest) =>
      remaining.length > 0 ? `server ${remaining.shift()}${rest}` : "",
    )
    .replaceAll("/etc/ssl/app/", "");
  writeFiles(folder, {
    "nginx.conf": MAIN_CONFIG,
    "app.conf": balancing === "sticky" ? config.replace("# hash", "hash") : config,
  });
  const key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout privkey.pem";
  const request = `req -x509 ${key} -subj /CN=${PUBLIC_NAME} -addext subjectAltName=DNS:${PUBLIC_NAME} -out fullchain.pem`;
  execFileSync("openssl", request.split(" "), { cwd: folder, stdio: "pipe" });
  const nginx = start(...site.proxy.enter(["nginx", ["-p", folder, "-c", "nginx.conf"]]), folder);
  while ((await post("/", {}).catch(() => null)) === null) {
    assert.not.ok(nginx.isOver, nginx.errors);
    await sleep(POLL_MS);
  }
  return {
    certificateFile: path.join(folder, "fullchain.pem"),
    listServersOf: ({ address }) => {
      const lines = readFileSync(path.join(folder, "access.log"), "utf8").split("\n");
      return [...new Set(lines.flatMap((line) => (line.startsWith(`${address} `) ? line.split(" ").slice(-1) : [])))];
    },
  };
}

/** Sends an empty request from the host of the test through nginx. @returns the status of the response */
export function post(route: string, headers: Readonly<Record<string, string>>): Promise<number | undefined> {
  return new Promise((resolve, reject) => {
    const options = { method: "POST", headers, rejectUnauthorized: false, agent: false };
    const request = https.request(ORIGIN + route, options, (response) => resolve(response.resume().statusCode));
    request.once("error", reject).end();
  });
}
