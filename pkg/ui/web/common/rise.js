// Finds a rise in the numbers of errors per step, by cumulative sums (CUSUM).
//
// Each step is judged by the calm steps before it, never by later ones or by the peak. So the start
// and the end of a rise stay where they are as time passes. pkg/explore has the same rule,
// and both are held to tests/rise-cases.json.
//
// The start of a slow rise is known only to a few steps, and moves if a later, steeper part
// outweighs the earlier one.

import { sum } from './steps.js';

/**
 * @typedef {object} Rise
 * @property {number} start its first step
 * @property {number} end the step after its last one
 * @property {boolean} isOver
 * @property {number} usual errors per step before it
 */

/** The usual level is that of this many calm steps. */
export const HISTORY_STEPS = 30;
/** A rise needs this many calm steps before it, and is over after as many. */
const CALM_STEPS = 4;
/** Errors have a new usual level once they have kept it for this many steps. */
const SETTLED_STEPS = 7;
/** A rise has at least this many errors above the limit. */
const MIN_EXCESS = 8;
/** Where so many errors per step are usual, a step without any line is a gap in the logs. */
const MIN_STEADY_ERRORS = 2;

/** @param {number[]} counts */
const mean = (counts) => sum(counts) / (counts.length || 1);

/**
 * Counts above `limit` add to the excess, and an excess above `proof` is no chance.
 * @param {number[]} calm
 */
function levelOf(calm) {
  const usual = mean(calm);
  // Errors often come in clumps, and then vary more than independent ones. Few steps may hide that.
  const variance = Math.max(usual, mean(calm.map((count) => (count - usual) ** 2)));
  const spread = Math.sqrt(variance) * (1 + CALM_STEPS / calm.length);
  const clump = usual && variance / usual;
  return {
    usual,
    limit: usual + Math.max(0.5, usual / 2, spread),
    proof: Math.max(MIN_EXCESS, usual, 8 * spread, 7 * clump),
  };
}

/**
 * The rise that begins at a step, if the counts prove one before they fall back.
 * @param {number[]} errors
 * @param {number} first
 * @param {number[]} calm
 * @returns {Rise | null}
 */
function riseAt(errors, first, calm) {
  const { usual, limit, proof } = levelOf(calm);
  let end = first;
  for (let excess = 0; excess <= proof; end++) {
    excess += errors[end] - limit;
    if (end === errors.length || excess <= 0) return null;
  }

  // Stray errors just before a steep rise are no part of it.
  const height = Math.max(...errors.slice(end - 1, end + 1)) - usual;
  const start = errors.findIndex((count, step) => step >= first && (step === end - 1 || count - usual >= height / 8));

  // The last step may have just begun, so it cannot tell that a rise is over.
  for (let step = end, lack = 0; step < errors.length - 1; step++) {
    lack = Math.max(0, lack + limit - errors[step]);
    if (!lack) end = step + 1;
    const since = errors.slice(end, step + 1);
    const missing = since.length * mean(errors.slice(start, end)) - sum(since);
    if (since.length >= CALM_STEPS && missing > 2 * proof && mean(since) < (usual + 2 * limit) / 3) {
      return { start, end, isOver: true, usual };
    }
  }
  return { start, end: errors.length, isOver: false, usual };
}

/**
 * The rise that lasts, or else the newest one that is not dwarfed by an earlier one.
 * @param {{ errors: number[], lines: number[], lead: number }} counts
 * @param {number} first the first step that tells what is usual
 */
function chiefRise({ errors, lines, lead }, first) {
  const size = (/** @type {Rise} */ { start, end }) => sum(errors.slice(start, end));
  /** @type {Rise | null} */
  let chief = null;
  /** @type {number[]} */
  let calm = [];
  for (let step = first; step < errors.length; step++) {
    // A rise at the very beginning would be judged by a few steps, and then last for long.
    const hasHistory = calm.length >= CALM_STEPS && 3 * step >= 2 * lead;
    const rise = hasHistory ? riseAt(errors, step, calm) : null;
    if (rise) {
      const matters = !rise.isOver || (rise.start >= lead && (!chief || 5 * size(rise) > size(chief)));
      if (matters) chief = rise;
      step = rise.end - 1;
    } else if (lines[step] || mean(calm) < MIN_STEADY_ERRORS) {
      calm = [...calm.slice(1 - HISTORY_STEPS), errors[step]];
      // The range may begin within an earlier rise, whose counts are not usual.
      const recent = calm.slice(-SETTLED_STEPS);
      if (mean(calm) > 2 * Math.max(...recent) + MIN_EXCESS) calm = recent;
    }
  }
  return chief;
}

/**
 * The rise that matters, or null.
 * @param {number[]} errors by step
 * @param {number[]} lines of all levels, by step
 * @param {number} lead steps before the range; a rise that began there counts while it lasts
 */
export function findRise(errors, lines, lead = 0) {
  // The time before the first line tells nothing, unless these logs have little else than errors.
  const firstLine = lines.findIndex((count) => count > 0);
  if (firstLine < 0) return null;
  const isSilenceCalm = firstLine >= lead + CALM_STEPS && 2 * errors[firstLine] > lines[firstLine];
  let rise = chiefRise({ errors, lines, lead }, isSilenceCalm ? lead : firstLine);

  // A level that has settled is the base of a steep and larger rise on top of it.
  while (rise) {
    const { start, end } = rise;
    const inner = chiefRise({ errors: errors.slice(0, end + CALM_STEPS + 1), lines, lead }, start);
    if (!inner || inner.start < start + SETTLED_STEPS) break;
    const base = errors.slice(start, inner.start);
    const surge = errors.slice(inner.start, inner.end);
    if (Math.max(...surge.slice(0, 2)) < 3 * mean(base.slice(-SETTLED_STEPS)) || sum(surge) < sum(base)) break;
    rise = inner.isOver ? inner : { ...rise, start: inner.start, usual: inner.usual };
  }
  return rise;
}
