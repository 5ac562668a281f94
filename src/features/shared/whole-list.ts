/** A list without `limit` is complete, or throws. Browsers use this file too. */

import { ConclaveError } from "../../base/errors.ts";

/** The most items that a list without `limit` returns. */
export const MAX_WHOLE_LIST = 10_000;

/** The error for a list without `limit` that would leave items out. @param bound such as "10,000 groups" */
export const listTooLarge = (owner: string, bound: string): ConclaveError =>
  new ConclaveError(
    "TOO_LARGE",
    `${owner} found more than ${bound}, so it can't return all. Read them in pages, with \`limit\` and \`after\`.`,
  );

/** Returns a page of keys. @throws ConclaveError `TOO_LARGE` if it is incomplete, although the call had no `limit` */
export function checkWholePage<Page extends { readonly more: boolean }>(page: Page, limit: number | undefined): Page {
  if (page.more && limit === undefined) throw listTooLarge("list", "10,000 keys or 2 MiB");
  return page;
}
