/** The schema of `cluster.config.json`, with defaults, and the rules that concern several fields. */

import * as v from "valibot";
import { suggestName } from "../base/api/options.ts";
import {
  DEFAULT_LIMIT_SETTINGS,
  type LimitSettings,
  MAX_VALUE_BYTES,
  MIN_LOG_BYTES,
  MIN_QUOTA_BYTES,
  minMessageBytes,
} from "../base/limits.ts";
import { redact } from "../base/redact.ts";
import type { FieldPath } from "./jsonc.ts";

/** A schema for an object that rejects unknown keys, and suggests the key that was probably meant. */
const object = <const Entries extends v.ObjectEntries>(entries: Entries) =>
  v.strictObject(entries, ({ input }) => (typeof input === "string" ? suggestName(input, Object.keys(entries)) : ""));

const positive = v.pipe(v.number(), v.integer("must be a whole number"), v.minValue(1, "must be at least 1"));

const quota = v.pipe(
  v.number(),
  v.safeInteger("must be a whole number"),
  v.minValue(MIN_QUOTA_BYTES, `must be at least ${MIN_QUOTA_BYTES}`),
);

const NAME = /^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$/;

/** Windows reserves these names for devices, and drops a dot at the end of a name. */
const NO_FOLDER_NAME = /^(con|prn|aux|nul|com\d|lpt\d)(\.|$)|\.$/i;

/** Whether a node can have this id, which is also the name of its folder. */
export const isNodeId = (text: string): boolean => NAME.test(text) && !NO_FOLDER_NAME.test(text);

const name = v.pipe(v.string(), v.regex(NAME, "must have 1 to 64 letters, digits, dots, dashes or underscores"));

const url = v.pipe(
  v.string(),
  v.regex(/^wss?:\/\/[^/\s?#@]+:\d{1,5}(\/[A-Za-z0-9._~-]+)*$/, "must have the form ws://HOST:PORT"),
  v.check((text) => URL.canParse(text), "must have the form ws://HOST:PORT"),
  v.check((text) => !/:0+(\/|$)/.test(text), "must have a port from 1 to 65535"),
);

const host = v.pipe(v.string(), v.minLength(1, "must not be empty: leave it out to bind the host of the URL"));

const priority = v.pipe(
  v.number(),
  v.safeInteger("must be a whole number"),
  v.description("Leadership moves to the node with the highest priority. The default is 0."),
);

const limits = object(
  Object.fromEntries(
    Object.entries(DEFAULT_LIMIT_SETTINGS).map(([key, value]) => [key, v.optional(positive, value)]),
  ) as Record<keyof LimitSettings, v.OptionalSchema<typeof positive, number>>,
);

export const configSchema = object({
  $schema: v.optional(v.string()),
  cluster: v.pipe(name, v.description("The name of the cluster. Processes of different clusters reject each other.")),
  directories: v.pipe(
    v.optional(v.array(object({ url, host: v.optional(host), node: v.optional(name) })), []),
    v.description(
      "The directories, through which clients find the nodes. Optional. With `node`, a directory runs in the process of that node.",
    ),
  ),
  nodes: v.pipe(
    v.array(object({ id: name, url, host: v.optional(host), priority: v.optional(priority) })),
    v.minLength(1, "must have at least one node"),
    v.maxLength(31, "must have at most 31 nodes: more make a cluster slower, not safer"),
    v.description("The initial members of the cluster. `host` is the host to bind, by default that of the URL."),
  ),
  heartbeatMs: v.pipe(
    v.optional(positive, 100),
    v.description(
      "The interval between heartbeats of the leader, in milliseconds. Without new entries, the interval can grow to a tenth of electionTimeoutMinMs, up to 250.",
    ),
  ),
  electionTimeoutMinMs: v.pipe(
    v.optional(positive, 2_500),
    v.description("The shortest time without a leader after which a node starts an election, in milliseconds."),
  ),
  electionTimeoutMaxMs: v.pipe(
    v.optional(positive, 3_000),
    v.description("The longest time without a leader after which a node starts an election, in milliseconds."),
  ),
  maxClockDrift: v.pipe(
    v.optional(
      v.nullable(v.pipe(v.number(), v.minValue(0, "must be at least 0"), v.maxValue(0.9, "must be at most 0.9"))),
      null,
    ),
    v.description(
      "How much faster one node's clock may run than another's: 0.01 for 1 %. The leader then serves reads under a lease, without asking other nodes. Null disables leases.",
    ),
  ),
  quotaBytes: v.pipe(
    v.optional(v.nullable(quota), null),
    v.description(
      "The most memory for the replicated state, in bytes. Null chooses a quota that fits the member with the least memory.",
    ),
  ),
  diskQuotaBytes: v.pipe(
    v.optional(v.nullable(quota), null),
    v.description(
      "The most disk space for jobs and the other state, in bytes. The disk quota is never more than a third of the space that is available. Null chooses that third, or 2 GiB with PostgreSQL.",
    ),
  ),
  allowedOrigins: v.pipe(
    v.optional(v.array(v.string()), []),
    v.description(
      "Origins of other sites whose pages can connect, for example https://example.org. A page from the host that it connects to needs no entry.",
    ),
  ),
  limits: v.pipe(
    v.optional(limits, {}),
    v.description("Limits on memory, disk space and traffic. Sizes are in bytes."),
  ),
});

/** A configuration, with all defaults filled in. The fields are described in `cluster.config.schema.json`. */
export interface Config {
  readonly $schema?: string | undefined;
  readonly cluster: string;
  readonly directories: readonly {
    readonly url: string;
    readonly host?: string | undefined;
    readonly node?: string | undefined;
  }[];
  readonly nodes: readonly {
    readonly id: string;
    readonly url: string;
    readonly host?: string | undefined;
    readonly priority?: number | undefined;
  }[];
  readonly heartbeatMs: number;
  readonly electionTimeoutMinMs: number;
  readonly electionTimeoutMaxMs: number;
  readonly maxClockDrift: number | null;
  readonly quotaBytes: number | null;
  readonly diskQuotaBytes: number | null;
  readonly allowedOrigins: readonly string[];
  readonly limits: LimitSettings;
}

/** The shortest election timeout, in heartbeats. Two heartbeats can then be lost without an election. */
const MIN_HEARTBEATS_PER_TIMEOUT = 3;

/** Returns, for example, `nodes[0].url`. */
export function nameOfField(field: FieldPath): string {
  const parts = field.map((key, i) => (typeof key === "number" ? `[${key}]` : `${i === 0 ? "" : "."}${redact(key)}`));
  return parts.join("") || "the top level";
}

interface Problem {
  readonly field: FieldPath;
  readonly message: string;
}

/** Checks the rules that concern several fields. Returns null if there is no problem. */
export function findProblem(config: Config): Problem | null {
  return (
    findInvalidId(config) ??
    findRepeatedId(config) ??
    findRepeatedUrl(config) ??
    findUnknownNode(config) ??
    findInvalidOrigin(config) ??
    findTimingProblem(config) ??
    findLimitProblem(config)
  );
}

function findInvalidId({ nodes }: Config): Problem | null {
  const index = nodes.findIndex(({ id }) => !isNodeId(id));
  if (index === -1) return null;
  const message = `"${nodes[index]?.id}" can't be the name of a folder on Windows: choose another id`;
  return { field: ["nodes", index, "id"], message };
}

/** On Windows and macOS, ids that differ only in case would name the same folder. */
function findRepeatedId({ nodes }: Config): Problem | null {
  const index = nodes.map(({ id }) => id.toLowerCase()).findIndex((id, i, ids) => ids.indexOf(id) !== i);
  if (index === -1) return null;
  const message = `"${nodes[index]?.id}" is already used: each node needs its own id, which differs in more than case`;
  return { field: ["nodes", index, "id"], message };
}

function findRepeatedUrl({ directories, nodes }: Config): Problem | null {
  const urls = [
    ...directories.map(({ url }, i) => ({ field: ["directories", i, "url"], host: new URL(url).host })),
    ...nodes.map(({ url }, i) => ({ field: ["nodes", i, "url"], host: new URL(url).host })),
  ];
  const repeated = urls.find(({ host }, i) => urls.findIndex((other) => other.host === host) !== i);
  if (repeated === undefined) return null;
  const { field, host } = repeated;
  return { field, message: `${host} is already used: each process needs its own host and port` };
}

function findUnknownNode({ directories, nodes }: Config): Problem | null {
  const index = directories.findIndex(({ node }) => node !== undefined && !nodes.some(({ id }) => id === node));
  if (index === -1) return null;
  return { field: ["directories", index, "node"], message: `there is no node "${directories[index]?.node}"` };
}

/** Rejects an origin that is not spelled as browsers send it, because it would never match. */
export function findInvalidOrigin({ allowedOrigins }: Pick<Config, "allowedOrigins">): Problem | null {
  // Apps and browser extensions have their own schemes, for which `URL` returns the origin "null".
  const isOrigin = (text: string): boolean =>
    /^[^/]+:\/\/[^/*]+$/.test(text) && URL.canParse(text) && [text, "null"].includes(new URL(text).origin);
  const index = allowedOrigins.findIndex((text) => text !== "null" && !isOrigin(text));
  if (index === -1) return null;
  const message = 'must be an origin as browsers send it, such as https://example.org: without a path, "*" or capitals';
  return { field: ["allowedOrigins", index], message };
}

function findTimingProblem({ heartbeatMs, electionTimeoutMinMs, electionTimeoutMaxMs }: Config): Problem | null {
  const leastMs = MIN_HEARTBEATS_PER_TIMEOUT * heartbeatMs;
  if (electionTimeoutMinMs < leastMs) {
    const message = `must be at least ${leastMs}, ${MIN_HEARTBEATS_PER_TIMEOUT} times heartbeatMs, not ${electionTimeoutMinMs}`;
    return { field: ["electionTimeoutMinMs"], message };
  }
  if (electionTimeoutMaxMs <= electionTimeoutMinMs) {
    const message = `must be more than electionTimeoutMinMs, ${electionTimeoutMinMs}`;
    return { field: ["electionTimeoutMaxMs"], message };
  }
  return null;
}

function findLimitProblem({ limits }: Config): Problem | null {
  if (limits.maxValueBytes > MAX_VALUE_BYTES) {
    const message = `must be at most ${MAX_VALUE_BYTES}, not ${limits.maxValueBytes}: store larger content elsewhere`;
    return { field: ["limits", "maxValueBytes"], message };
  }
  const rules = [
    { limit: "maxMessageBytes", min: minMessageBytes(limits), reason: "the largest command must fit into a message" },
    { limit: "maxLogBytes", min: MIN_LOG_BYTES, reason: "the log is compacted by removing whole files" },
  ] as const;
  const problem = rules.find(({ limit, min }) => limits[limit] < min);
  if (problem === undefined) return null;
  const { limit, min, reason } = problem;
  return { field: ["limits", limit], message: `must be at least ${min}, not ${limits[limit]}: ${reason}` };
}
