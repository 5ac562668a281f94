/**
 * The module `node:http`. On Node, an `import` of it reads all of its properties, which loads the library behind
 * `fetch`. That library takes 7 MB, and more time than loading the whole client of the package.
 */

export const http = process.getBuiltinModule("node:http");
