/** Downloads what the sandboxes need, since they have no internet. Later runs find it in the temporary folder. */

import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import * as os from "node:os";
import * as path from "node:path";
import { PROJECT } from "../../package/packed.ts";
import { run } from "../project.ts";

/**
 * Runs a script that fills the working directory, unless it has done so before.
 *
 * @returns the filled folder
 */
async function cached(name: string, script: string): Promise<string> {
  const hash = createHash("sha256").update(script).digest("hex").slice(0, 8);
  const folder = path.join(os.tmpdir(), `conclave-cache-${name}-${hash}`);
  // Root runs these programs, so another user must not have created them.
  const once = `
    if [ -O ${folder}.done ] && [ -O ${folder} ]; then exit; fi
    rm -rf ${folder} ${folder}.done; mkdir ${folder}; cd ${folder}
    ${script}
    touch ${folder}.done`;
  await run("flock", [`${folder}.lock`, "sh", "-ec", once], os.tmpdir());
  return folder;
}

/**
 * Returns a root file system like that of the image `node:VERSION-slim`, with systemd. Its npm finds the dependencies
 * of the package in its cache, but not the package.
 */
export function baseSystem(): Promise<string> {
  const { dependencies } = JSON.parse(readFileSync(path.join(PROJECT, "package.json"), "utf8"));
  const packages = Object.entries(dependencies).map((entry) => entry.join("@"));
  return cached(
    `node-${process.versions.node}`,
    `unshare --mount debootstrap --variant=minbase --include=systemd,dbus,libatomic1,libstdc++6,sudo bookworm .
    rm -r var/cache/apt var/lib/apt/lists usr/share/doc usr/share/locale
    chroot . useradd --create-home --uid 1000 node
    cp "${process.execPath}" usr/local/bin
    cp -rL "$(dirname "$(realpath "$(command -v npm)")")/.." usr/local/lib/npm
    for name in npm npx; do ln -s ../lib/npm/bin/$name-cli.js usr/local/bin/$name; done
    npm cache add --cache root/.npm ${packages.join(" ")}
    printf 'offline=true\\nregistry=%s\\n' "$(npm config get registry)" > root/.npmrc`,
  );
}

/** Unpacks packages of Debian. Installing them would also start their servers. */
export const debianPackages = (...names: readonly string[]): Promise<string> =>
  cached(
    "debian",
    `names="${names.join(" ")}"
    apt-get download -qq $names || { apt-get update -qq; apt-get download -qq $names; }
    for file in *.deb; do dpkg-deb --extract $file .; rm $file; done`,
  );

/** Installs packages of conda-forge. @returns the folder of their programs */
export const condaPackages = async (...specs: readonly string[]): Promise<string> =>
  `${await cached("conda", `micromamba create -y -q -p "$PWD/env" -c conda-forge ${specs.join(" ")}`)}/env/bin`;
