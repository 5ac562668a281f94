/**
 * For tests which check that an input does not cause quadratic work. Unlike real time, CPU time does not depend on
 * other processes.
 */

/** Returns the milliseconds for which this process has used a processor. */
export function cpuMs(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1_000;
}
