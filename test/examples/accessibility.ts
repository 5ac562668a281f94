import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import type { Page } from "playwright-core";
import * as assert from "uvu/assert";

/** Checks the page with axe, in light and dark, on a laptop and on a phone. */
export async function checkAccessibility(page: Page): Promise<void> {
  await page.evaluate(readFileSync(fileURLToPath(import.meta.resolve("axe-core/axe.min.js")), "utf8"));
  for (const colorScheme of ["light", "dark"] as const) {
    for (const width of [320, 1280]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 720 });
      const violations = await page.evaluate(`axe.run({ preload: false }).then(({ violations }) =>
        violations.map(({ id, nodes }) => [id, ...nodes.map(({ html }) => html)]))`);
      const overflow = await page.evaluate("document.documentElement.scrollWidth - innerWidth");
      assert.equal({ violations, overflow }, { violations: [], overflow: 0 }, `${colorScheme}, ${width} pixels`);
    }
  }
}
