/**
 * The target of `#ws` on Bun. Bun replaces the name `ws` by its own version, which hides the bytes of a connection, so
 * that no limit applies to them. With a query, Bun loads the installed package.
 */

export * from "ws?installed";
