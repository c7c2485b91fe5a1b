// Numbered lines, and checks that wait.

import assert from 'node:assert/strict';
import { setTimeout as sleep } from 'node:timers/promises';

/** @import { TailwaterClient } from '@tailwater/client' */

/** The full durations and repetitions. */
export const LONG = Boolean(process.env.TAILWATER_TEST_LONG);
/** Options of a suite. */
export const CONCURRENT = { concurrency: true, timeout: LONG ? 600_000 : 90_000 };
const PATIENCE_MS = 60_000;

/**
 * Retries a check until it passes.
 * @template T
 * @param {() => T | Promise<T>} check
 */
export async function eventually(check) {
  for (const deadline = Date.now() + PATIENCE_MS; ; await sleep(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** @param {() => unknown} condition */
export async function until(condition) {
  for (const deadline = Date.now() + PATIENCE_MS; !condition(); await sleep(25)) {
    if (Date.now() > deadline) assert.fail(`never true: ${condition}`);
  }
}

/**
 * @template T
 * @param {AsyncIterable<T>} items
 */
export async function collect(items, count = Infinity) {
  const taken = [];
  for await (const item of items) if (taken.push(item) === count) break;
  return taken;
}

/**
 * The first arguments of all events of a name.
 * @param {{ on(name: any, listener: (value: any) => void): unknown }} source
 * @param {string} name
 */
export function record(source, name) {
  /** @type {any[]} */
  const values = [];
  source.on(name, (value) => values.push(value));
  return values;
}

/**
 * @param {number} first
 * @param {number} end
 */
export const numbered = (first, end) =>
  Array.from({ length: end - first }, (_, index) => `${first + index} ${(first + index) % 2 ? 'odd' : 'even'}`);

/**
 * Asserts that no line is missing, repeated or out of order.
 * @param {string[]} lines
 * @param {number} end
 */
export function assertSequence(lines, end) {
  const wrong = lines.findIndex((line, index) => Number.parseInt(line, 10) !== index);
  assert.equal(wrong, -1, `line ${lines[wrong]} stands in place of ${wrong}`);
  assert.equal(lines.length, end);
}

/**
 * Asserts that each line was judged once, by filters that alternate between even and odd.
 * @param {string[][]} parts the lines under each filter
 * @param {number} end
 */
export function assertAlternation(parts, end) {
  // A switch lies before or after the unwanted line that follows a part's last one.
  let possibleStarts = [0];
  for (const [index, part] of parts.entries()) {
    const numbers = part.map((line) => Number.parseInt(line, 10));
    const firstWanted = (/** @type {number} */ start) => start + ((start + index) % 2);
    if (!numbers.length) {
      possibleStarts = [...new Set(possibleStarts.flatMap((start) => [start, firstWanted(start)]))];
      continue;
    }
    assert(possibleStarts.map(firstWanted).includes(numbers[0]), `part ${index} begins with ${numbers[0]}`);
    assert(
      numbers.every((number, at) => number === numbers[0] + 2 * at),
      `part ${index} has a gap`,
    );
    possibleStarts = [1, 2].map((step) => numbers[0] + 2 * (numbers.length - 1) + step);
  }
  assert(possibleStarts.includes(end), `the lines end at ${possibleStarts}, not at ${end}`);
}

/**
 * Pushes numbered lines at about a rate. The result stops that, and returns their number.
 * @param {TailwaterClient} client
 * @param {string} app
 */
export function flood(client, app, rate = LONG ? 5000 : 500) {
  let [next, isRunning] = [0, true];
  const done = (async () => {
    for (; isRunning; next += rate / 10)
      await Promise.all([client.push({ app }, numbered(next, next + rate / 10)), sleep(100)]);
  })();
  return async () => {
    isRunning = false;
    await done;
    return next;
  };
}
