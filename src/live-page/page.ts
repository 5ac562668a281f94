/** The live page. In the published package, the build replaces this module by a module with the finished page. */

let page: Promise<string> | undefined;

/** Returns the page as HTML. */
export function getPage(): Promise<string> {
  page ??= import("./build-page.ts").then(({ buildPage }) => buildPage());
  page.catch(() => {
    page = undefined; // The next request tries again.
  });
  return page;
}
