// Plain JavaScript, so that every Node can read it. run.ts finds a Node that runs TypeScript.
require("./run.ts");
