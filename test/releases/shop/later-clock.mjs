// With `--import`, sets the wall clock forward by the variable LATER_MS.

const { now } = Date;
Date.now = () => now() + Number(process.env.LATER_MS);
