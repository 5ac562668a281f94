/** `conclave simulate`, and the tests of the simulator itself, `--mutants` and `--coverage`, which are not published. */

const args = process.argv.slice(2);

// V8 does not list all functions of files that were loaded before the measurement, so this comes before any import.
if (args.includes("--coverage")) {
  const { runCoverage } = await import("../test/tools/simulation/coverage/run.ts");
  process.exit(await runCoverage(args.filter((word) => word !== "--coverage")));
}
const { fail } = await import("../src/tools/cli/processes/command.ts");
const { run } = await import("../src/tools/cli/command-line.ts");
if (args.includes("--mutants")) {
  const { runMutants } = await import("../test/tools/simulation/mutants/run.ts");
  process.exit(await runMutants(args.filter((word) => word !== "--mutants")).catch(fail));
}
if (args.includes("--help")) {
  console.log(`Usage: node scripts/simulate.ts --mutants [--only NAME]... [--starts N] [--seeds N] [--survive N] [--markdown]
       node scripts/simulate.ts --coverage [--list] [--rounds N]

  --mutants   break one rule of the code after the other, and count the seeds until the simulator notices it
  --coverage  print the share of each feature's functions that the simulator reaches; --list shows the others
`);
}
await run("simulate", args, "node scripts/simulate.ts");
