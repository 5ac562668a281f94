/** Random numbers for commands. The seed is the command's position in the log, so every replica gets the same. */

/** The increment of a Weyl sequence: 2^32 divided by the golden ratio. */
const WEYL = 0x9e3779b9;
const U32 = 2 ** 32;

/** Spreads the bits of a number over all 32 bits of the result: the final mix of MurmurHash3. */
function mixBits(value: number): number {
  let x = value;
  x = Math.imul(x ^ (x >>> 16), 0x85ebca6b);
  x = Math.imul(x ^ (x >>> 13), 0xc2b2ae35);
  return (x ^ (x >>> 16)) >>> 0;
}

/** Returns the random number generator of one command. It yields numbers in [0, 1). */
export function seededRandom(index: number, position: number): () => number {
  let state = mixBits(mixBits(index % U32) + mixBits(Math.floor(index / U32) + WEYL) + position * WEYL);
  const nextU32 = (): number => {
    state = (state + WEYL) >>> 0;
    return mixBits(state);
  };
  // 53 random bits, as many as a number can hold.
  return () => ((nextU32() >>> 5) * 2 ** 26 + (nextU32() >>> 6)) / 2 ** 53;
}
