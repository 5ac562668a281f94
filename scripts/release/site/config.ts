/** The configuration of VitePress. ../docs.ts writes the pages and `sidebar.json`. */

import { renderMermaidSVG } from "beautiful-mermaid";
import { defineConfig, type MarkdownRenderer } from "vitepress";
import sidebar from "./sidebar.json" with { type: "json" };

/** Returns the anchor that GitHub gives to a heading, so that the same links work in both places. */
const slugify = (heading: string): string =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, "")
    .replaceAll(" ", "-");

/** Draws diagrams during the build, so that pages need no script for them. */
function drawDiagrams({ renderer: { rules } }: MarkdownRenderer): void {
  const { fence } = rules;
  rules.fence = (tokens, i, ...rest) => {
    const token = tokens[i];
    if (token?.info !== "mermaid") return fence?.(tokens, i, ...rest) ?? "";
    // From left to right, a diagram would have to shrink to fit into the column of text.
    const diagram = token.content.replace(/^flowchart LR/, "flowchart TD");
    const image = Buffer.from(renderMermaidSVG(diagram, { muted: "#3c3c43", line: "#67676c" })).toString("base64");
    return `<p><img alt="Diagram" src="data:image/svg+xml;base64,${image}"></p>`;
  };
}

export default defineConfig({
  title: "Conclave",
  description: "Raft consensus for Node, Deno and Bun",
  srcDir: "pages",
  // A dead link fails the build. Links to the API reference are exempt, because `deno doc` adds these pages later.
  ignoreDeadLinks: [/^\.\/api\//],
  markdown: { html: false, anchor: { slugify }, config: drawDiagrams },
  // On a phone, a table scrolls sideways, instead of showing one word in each line.
  head: [["style", {}, "@media (max-width: 640px) { .vp-doc td + td { min-width: 14em; } }"]],
  themeConfig: {
    nav: [
      { text: "Guides", link: "/src/guides/" },
      { text: "API reference", link: "/reference" },
    ],
    sidebar,
    search: {
      provider: "local",
      options: {
        miniSearch: {
          // Keeps a code such as UNKNOWN_OUTCOME in one piece.
          options: { tokenize: (text) => text.split(/[^\p{L}\p{N}_]+/u) },
          searchOptions: { combineWith: "AND" },
        },
      },
    },
  },
});
