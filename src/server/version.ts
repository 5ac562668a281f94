/** The version of this package. `npm version` sets it. */

export const VERSION = "0.1.0";
