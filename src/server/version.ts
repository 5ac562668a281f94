/** The version of this package. `npm version` sets it. */

export const VERSION = "0.2.0-dev";
