/** Gives a child process the clock of steady-clock.ts: see `STEADY_CHILD`. */

import { skipStalls } from "./steady-clock.ts";

skipStalls();
