/** The live page. In the published package, the build replaces this module by a module with the finished page. */

/** A variable, and not a literal in the import, because the package on JSR does not contain this module. */
const BUILDER: string = "./build-page.ts";
let page: Promise<string> | undefined;

/** Returns the page as HTML. */
export function getPage(): Promise<string> {
  page ??= build();
  page.catch(() => {
    page = undefined; // The next request tries again.
  });
  return page;
}

async function build(): Promise<string> {
  const { buildPage } = (await import(BUILDER)) as { buildPage(): Promise<string> };
  return buildPage();
}
