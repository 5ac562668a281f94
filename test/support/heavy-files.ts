/** Finds the files that make `npm test` slow. */

/** A share does not depend on the speed of the host. The first file of a process also loads the sources, within it. */
const MAX_SHARE = 0.05;
/** Starts the demo's cluster, which is the one heavy test that `npm test` must have. */
const DEMO = "end-to-end/repl.test.ts";

/** Returns a line for each file that has taken too much of the CPU time of all files. */
export function describeHeavyFiles(cpuSeconds: ReadonlyMap<string, number>): string[] {
  const total = cpuSeconds.values().reduce((sum, seconds) => sum + seconds, 0);
  return [...cpuSeconds]
    .filter(([file, seconds]) => file !== DEMO && seconds > MAX_SHARE * total)
    .map(
      ([file, seconds]) =>
        `${file} has grown heavy: it took ${seconds.toFixed(1)} s of the ${total.toFixed()} s of CPU time. ` +
        "Make its heaviest tests slow, or tag it `@heavy`.",
    );
}
