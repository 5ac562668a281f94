/** Determines the URL of a node, and the members through which it joins, from its options and its data. */

import type { Disk } from "../../base/environment.ts";
import { ConclaveError, invalidArgument } from "../../base/errors.ts";
import { redact } from "../../base/redact.ts";
import { isNodeId } from "../../config/schema.ts";
import { findIdentity } from "../../storage/index.ts";
import type { NodeOptions } from "../options.ts";

export interface AddressOptions extends Pick<NodeOptions, "id" | "members" | "url" | "joinUrls"> {
  readonly disk: Disk;
  readonly dataDir: string;
}

export interface ResolvedAddress {
  readonly url: string;
  readonly joinUrls: readonly string[];
}

/**
 * A node that was added to a running cluster is not in the configuration. Its first start needs its own URL and the URL
 * of a member. Later starts find its URL in the data directory, and join through any configured node.
 *
 * @throws ConclaveError `CONFIG_INVALID`, `INVALID_ARGUMENT` if a URL is missing, `DATA_CORRUPT`, `DISK_FAILED`
 */
export async function resolveAddress(options: AddressOptions): Promise<ResolvedAddress> {
  const { disk, dataDir: folder, id, members, url, joinUrls = [] } = options;
  const configured = members.find((member) => member.id === id);
  if (!isNodeId(id)) {
    const rule = "An id has 1 to 64 letters, digits, dots, dashes or underscores";
    throw invalidArgument(
      `${rule}, no dot at either end, and is not a device of Windows, such as "aux": not "${redact(id)}".`,
    );
  }
  if (configured !== undefined) return { url: url ?? configured.url, joinUrls };
  const identity = await findIdentity(disk, folder);
  const own = url ?? identity?.url ?? null;
  if (own === null) {
    const known = members.map((member) => member.id).join(", ");
    throw new ConclaveError(
      "CONFIG_INVALID",
      `No node "${redact(id)}" is configured, only ${known}. Give a new node its url.`,
    );
  }
  if (identity === null && joinUrls.length === 0) {
    const message = `"${id}" is new. Name a member of the cluster with --join, or in a program with the option joinUrls.`;
    throw invalidArgument(message);
  }
  return { url: own, joinUrls: joinUrls.length > 0 ? joinUrls : members.map((member) => member.url) };
}
