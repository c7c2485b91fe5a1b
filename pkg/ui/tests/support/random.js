// Seeded random numbers.

/**
 * Returns a function that draws a whole number below its argument.
 * @param {number} seed
 */
export function seeded(seed) {
  let state = seed;
  return (/** @type {number} */ end) => {
    state = (Math.imul(state, 1664525) + 1013904223) >>> 0;
    return Math.floor((state / 2 ** 32) * end);
  };
}

/**
 * @param {(end: number) => number} random
 * @param {string[]} pieces
 */
export const randomText = (random, pieces) =>
  Array.from({ length: random(9) }, () => pieces[random(pieces.length)]).join('');
