/** `node scripts/simulate.ts` runs the simulator, or one of its own tests: `--mutants` or `--coverage`. */

const args = process.argv.slice(2);

// V8 does not list all functions of files that were loaded before the measurement, so this comes before any import.
if (args.includes("--coverage")) {
  const { runCoverage } = await import("../coverage/run.ts");
  process.exit(await runCoverage(args.filter((word) => word !== "--coverage")));
}
const { createCommand, fail } = await import("../../../src/tools/cli/processes/command.ts");
if (args.includes("--mutants")) {
  const { runMutants } = await import("../mutants/run.ts");
  process.exit(await runMutants(args.filter((word) => word !== "--mutants")).catch(fail));
}
if (args.includes("--help"))
  console.log('To test the simulator itself, see "--mutants --help" and "--coverage --help".\n');
const { define } = await import("./arguments.ts");
const { PROGRAM } = await import("./report.ts");
const { run } = await import("./simulate.ts");
await define(createCommand(PROGRAM)).action(run).parseAsync(args, { from: "user" }).catch(fail);
