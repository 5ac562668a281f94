/** The child's side of `ask.ts`. It imports nothing, so that a server starts quickly. */

export type Functions = Readonly<Record<string, (...args: never[]) => unknown>>;

/** Tells the parent that this process is ready, and serves its calls. */
export function serve(functions: Functions): void {
  process.on("message", async ({ name, args }: { name: string; args: never[] }) => {
    process.send?.({ result: await functions[name]?.(...args) });
  });
  process.on("disconnect", () => process.exit(1));
  process.send?.("ready");
}
