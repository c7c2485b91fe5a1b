// The rule that finds a rise of errors: fixed cases, and noisy series that pass through the range.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { findRise, HISTORY_STEPS } from '../../web/common/rise.js';
import { seeded } from '../support/random.js';

/** @typedef {{ start: number, end: number, isOver: boolean }} Found */

const RANGE_STEPS = 60;
const SEEDS = 40;
/** The step at which the incidents below begin. */
const ONSET = 100;

/**
 * @typedef {object} Case
 * @property {string} name
 * @property {number[]} errors
 * @property {number[]} [lines]
 * @property {number} [lead]
 * @property {Found | null} rise
 */

/** @type {{ cases: Case[] }} */
const { cases } = JSON.parse(readFileSync(new URL('../rise-cases.json', import.meta.url), 'utf8'));

/** @param {number[]} errors */
const withOtherLines = (errors) => errors.map((count) => count + 100);

test('the rise of each case is found', () => {
  for (const { name, errors, lines = withOtherLines(errors), lead, rise } of cases) {
    const found = findRise(errors, lines, lead);
    assert.deepEqual(found && { start: found.start, end: found.end, isOver: found.isOver }, rise, name);
  }
});

/**
 * @param {(end: number) => number} random
 * @param {number} mean
 */
function poisson(random, mean) {
  const wait = () => -Math.log((random(1e9) + 1) / 1e9);
  let count = 0;
  for (let time = wait(); time < mean; time += wait()) count++;
  return count;
}

/**
 * For each seed, the rises that are found as the range slides over a series.
 * @param {(step: number) => number} rateAt
 * @param {{ first: number, clump?: number }} options `first` is the newest step of the first look
 */
function looks(rateAt, { first, clump = 1 }) {
  return Array.from({ length: SEEDS }, (_, seed) => {
    const random = seeded(7919 * (seed + 1));
    const series = Array.from(
      { length: ONSET + RANGE_STEPS },
      (_, step) => clump * poisson(random, rateAt(step) / clump),
    );
    /** @type {(Found | null)[]} */
    const found = [];
    for (let newest = first; newest < series.length; newest += 5) {
      const oldest = newest - RANGE_STEPS - HISTORY_STEPS;
      const errors = [...series.slice(oldest, newest), random(series[newest] + 1)];
      const rise = findRise(errors, withOtherLines(errors), HISTORY_STEPS);
      found.push(rise && { start: oldest + rise.start, end: oldest + rise.end, isOver: rise.isOver });
    }
    return found;
  });
}

/**
 * Asserts that a check holds at every look, for nearly all seeds.
 * @param {(Found | null)[][]} runs
 * @param {number} share
 * @param {(rise: Found | null, first: Found | null) => boolean} check also gets the first look
 * @param {string} name
 */
function assertMostly(runs, share, check, name) {
  const passed = runs.filter((run) => run.every((rise) => check(rise, run[0]))).length;
  assert(passed >= share * runs.length, `${name}: only ${passed} of ${runs.length} seeds`);
}

/**
 * @param {number | undefined} step
 * @param {number} wanted
 * @param {number} tolerance
 */
const isNear = (step, wanted, tolerance) => step !== undefined && Math.abs(step - wanted) <= tolerance;

/** Errors per step, before and in an incident. */
const LEVELS = [
  [0, 20],
  [0.05, 3],
  [0.5, 20],
  [2, 20],
  [10, 50],
  [100, 250],
];

test('a steady base has no rise', () => {
  for (const [base] of LEVELS)
    assertMostly(
      looks(() => base, { first: ONSET }),
      0.95,
      (rise) => !rise,
      `base ${base}`,
    );
  assertMostly(
    looks(() => 10, { first: ONSET, clump: 4 }),
    0.9,
    (rise) => !rise,
    'clumps',
  );
});

test('a rise that lasts keeps its start', () => {
  for (const [base, high] of LEVELS) {
    const runs = looks((step) => (step < ONSET ? base : high), { first: ONSET + 8 });
    assertMostly(runs, 0.95, (rise) => isNear(rise?.start, ONSET, 2) && !rise?.isOver, `${base} to ${high}`);
    assertMostly(runs, 0.95, (rise, first) => rise?.start === first?.start, `start of ${base} to ${high}`);
  }
});

test('a ramp keeps its start', () => {
  for (const [base, high] of LEVELS.filter(([, high]) => high >= 20)) {
    const runs = looks((step) => base + (high * Math.max(0, step - ONSET + 1)) / 10, { first: ONSET + 12 });
    assertMostly(runs, 0.9, (rise) => isNear(rise?.start, ONSET + 1, 3) && !rise?.isOver, `from ${base}`);
    assertMostly(runs, 0.9, (rise, first) => rise?.start === first?.start, `start from ${base}`);
  }
});

test('a burst is over soon after its end, and keeps its times', () => {
  for (const [base, high] of LEVELS) {
    const runs = looks((step) => (step >= ONSET && step < ONSET + 12 ? high : base), { first: ONSET + 24 });
    const isFound = (/** @type {Found | null} */ rise) =>
      isNear(rise?.start, ONSET, 2) && isNear(rise?.end, ONSET + 12, 3);
    assertMostly(runs, 0.9, (rise) => isFound(rise) && rise?.isOver === true, `${base} to ${high}`);
    assertMostly(
      runs,
      0.9,
      (rise, first) => rise?.start === first?.start && rise?.end === first?.end,
      `times of ${base}`,
    );
  }
});

test('the second of two bursts is the rise', () => {
  for (const [base, high] of LEVELS.filter(([, high]) => high >= 20)) {
    const isHigh = (/** @type {number} */ step) => step >= ONSET || (step >= ONSET - 22 && step < ONSET - 14);
    const runs = looks((step) => (isHigh(step) ? high : base), { first: ONSET + 4 });
    assertMostly(runs, 0.9, (rise) => isNear(rise?.start, ONSET, 2) && !rise?.isOver, `${base} to ${high}`);
  }
});
