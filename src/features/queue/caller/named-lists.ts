/** Lists the groups and the schedules of a queue, page by page, in the order of their ids. */

import { hasCode } from "../../../base/errors.ts";
import type { ClientOf } from "../../../client/machine-client.ts";
import type { ReadOptions } from "../../../client/options.ts";
import type { PageRequest } from "../../shared/named-page.ts";
import { listTooLarge, MAX_WHOLE_LIST } from "../../shared/whole-list.ts";
import type { queues } from "../machine/machine.ts";
import type { GroupInfo } from "../machine/queries.ts";
import type { GetGroupsOptions, GetSchedulesOptions } from "../options.ts";
import type { Schedule } from "../queue.ts";

type Machine = ClientOf<typeof queues>;

const MAX_PAGE_SIZE = 500;

export const listGroups = (machine: Machine, queue: string, given: GetGroupsOptions): Promise<GroupInfo[]> =>
  readPages("queue.getGroups", "groups", given, (page, options) => machine.groups({ queue, ...page }, options));

export const listSchedules = (machine: Machine, queue: string, given: GetSchedulesOptions): Promise<Schedule[]> =>
  readPages<Schedule>("queue.getSchedules", "schedules", given, async (page, options) => {
    try {
      return await machine.schedulePage({ queue, ...page }, options);
    } catch (error) {
      if (!hasCode(error, "MACHINE_INACTIVE")) throw error;
      // A node of release 0.1.0 has no pages, and at most 1,000 schedules in a queue.
      const all = await machine.schedules({ queue }, options);
      const selected = all.filter(({ id }) => id.startsWith(page.prefix) && id > page.after);
      return selected.sort((a, b) => (a.id < b.id ? -1 : 1)).slice(0, page.limit);
    }
  });

/** @throws ConclaveError `TOO_LARGE` if a call without `limit` would leave items out */
async function readPages<Item extends { readonly id: string }>(
  owner: string,
  noun: string,
  given: GetGroupsOptions,
  read: (page: PageRequest & { readonly prefix: string }, options: ReadOptions) => Promise<readonly Item[]>,
): Promise<Item[]> {
  const { prefix = "", limit = MAX_WHOLE_LIST + 1, after = "", ...options } = given;
  const items: Item[] = [];
  for (;;) {
    const size = Math.min(limit - items.length, MAX_PAGE_SIZE);
    const page = await read({ prefix, after: items.at(-1)?.id ?? after, limit: size }, options);
    items.push(...page);
    if (given.limit === undefined && items.length > MAX_WHOLE_LIST) throw listTooLarge(owner, `10,000 ${noun}`);
    if (items.length >= limit || page.length < size) return items;
  }
}
