/** `conclave simulate`, and the tests of the simulator itself, `--mutants` and `--coverage`, which are not published. */

const args = process.argv.slice(2);

// V8 does not list all functions of files that were loaded before the measurement, so this comes before any import.
if (args.includes("--coverage")) {
  const { runCoverage } = await import("./coverage/run.ts");
  process.exit(await runCoverage(args.filter((word) => word !== "--coverage")));
}
const { fail } = await import("../../../src/tools/cli/processes/command.ts");
const { run } = await import("../../../src/tools/cli/command-line.ts");
if (args.includes("--mutants")) {
  const { runMutants } = await import("./mutants/run.ts");
  process.exit(await runMutants(args.filter((word) => word !== "--mutants")).catch(fail));
}
if (args.includes("--help"))
  console.log('To test the simulator itself, see "--mutants --help" and "--coverage --help".\n');
await run("simulate", args, "node scripts/simulate.ts");
