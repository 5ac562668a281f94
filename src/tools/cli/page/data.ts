/** Reads the data of a cluster for the live page: keys, services and machines. */

import { inspect } from "node:util";
import type { Client } from "../../../client.ts";
import { SERVICES } from "../../../features/key-value/spaces.ts";
import { BUILT_IN_MACHINES } from "../../../features/machines.ts";
import { decodeInstance } from "../../../features/registry/client.ts";
import { nameOf } from "../../../features/shared/checks.ts";
import { Rejection } from "../../../machine/typed/definition.ts";
import { ConclaveError, invalidArgument, messageOf } from "../../../platform/errors.ts";
import type { LiveData, Part } from "../../../transport/protocol/live-data.ts";
import { type Page, textOf } from "../console/listing.ts";

const MAX_KEYS = 200;
const MAX_OTHERS = 50;
const MAX_TEXT_LENGTH = 300;
const TIMEOUT = { timeoutMs: 2_000 };

interface DataRequest {
  /** The start of the names of keys and services. */
  readonly prefix: string;
  /** The last key of the previous page; "" for the first page. */
  readonly after: string;
}

export async function readData(client: Client, { prefix, after }: DataRequest): Promise<LiveData> {
  const [keys, instances, machines] = await Promise.all([
    readPart(async () => {
      const { entries, more } = await client.list(prefix, { after, limit: MAX_KEYS, ...TIMEOUT });
      return { items: entries.map((entry) => ({ ...entry, value: valueText(entry.value) })), more };
    }),
    readPart(async () => {
      const { entries, more } = await client.space(SERVICES).list(prefix, { limit: MAX_OTHERS, ...TIMEOUT });
      const items = entries.flatMap((entry) => {
        const instance = decodeInstance(entry);
        if (instance === undefined) return [];
        const { id, address, meta } = instance;
        return {
          service: nameOf(entry.key),
          id,
          address: valueText(address),
          meta: meta === null ? null : valueText(meta),
        };
      });
      return { items, more };
    }),
    readPart(async () => {
      const all = (await client.machines(TIMEOUT)).filter(({ version }) => version > 0);
      return { items: all.filter(({ name }) => !BUILT_IN_MACHINES.some((own) => own.name === name)), more: false };
    }),
  ]);
  return { keys, instances, machines };
}

const readPart = <Item>(read: () => Promise<Page<Item>>): Promise<Part<Item>> =>
  read().catch((error) => ({ items: null, reason: reasonOf(error) }));

const valueText = (value: unknown): string => textOf(value, MAX_TEXT_LENGTH);

/** Runs a query of any machine, and returns its result as text. @throws ConclaveError, Rejection, SyntaxError */
export async function runQuery(client: Client, name: string, query: string, args: string): Promise<string> {
  const found = (await client.machines(TIMEOUT)).find((each) => each.name === name);
  if (found === undefined || !found.queries.includes(query)) {
    throw invalidArgument(`There is no query "${query}" of a machine "${name}".`);
  }
  const result = await client.queryMachine(found, query, args.trim() === "" ? undefined : JSON.parse(args), TIMEOUT);
  return inspect(result, { depth: 8 });
}

/** Returns the message of an expected error, for the page. @throws the error itself if it is unexpected */
export function reasonOf(error: unknown): string {
  if (error instanceof ConclaveError || error instanceof Rejection || error instanceof SyntaxError) {
    return messageOf(error);
  }
  throw error;
}
