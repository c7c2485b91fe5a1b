// A curve against its limit. It has colour only beyond the limit.

import { curveElements, stretched } from '../explore/curves.js';
import { svg } from '../page/dom.js';
import { isBeyond } from './expression.js';

/** @import { Condition } from './expression.js' */

/** The size of the area of `stretched`. */
const EXTENT = 1000;

/** @param {number} place */
export const percent = (place) => `${(place * 100).toFixed(2)}%`;

/**
 * The parts of a curve that lie beyond a limit, each from one crossing to the next.
 * @param {(number | null)[]} points
 * @param {Condition | undefined} condition
 * @returns {[step: number, value: number][][]}
 */
export function partsBeyond(points, condition) {
  /** @type {[number, number][][]} */
  const parts = [];
  const isOver = (/** @type {number | null} */ point) => point !== null && isBeyond(point, condition);
  for (const [step, point] of points.entries()) {
    if (point === null || !isOver(point)) continue;

    /**
     * @param {1 | -1} direction
     * @returns {[number, number][]}
     */
    const crossing = (direction) => {
      const other = points[step + direction] ?? null;
      if (other === null || !condition || isOver(other)) return [];
      return [[step + (direction * (point - condition.limit)) / (point - other), condition.limit]];
    };
    if (!isOver(points[step - 1] ?? null)) parts.push(crossing(-1));
    parts[parts.length - 1].push([step, point], ...crossing(1));
  }
  return parts;
}

/**
 * The curve, and its limit as a dashed line.
 * @param {{ points: (number | null)[], condition?: Condition, isColoured: boolean, isIncomplete: boolean }} curve
 * @param {(value: number) => number} y the place of a value, from 0 at the top to 1
 */
export function curveWithLimit({ points, condition, isColoured, isIncomplete }, y) {
  const x = (/** @type {number} */ step) => step / Math.max(1, points.length - 1);
  const steps = points.map((_, index) => ({ from: index, to: index + 1, index, isCut: false, isIncomplete }));
  const beyond = (isColoured ? partsBeyond(points, condition) : []).map((part) => {
    const places = part.map(([step, value]) => `${(x(step) * EXTENT).toFixed(1)} ${(y(value) * EXTENT).toFixed(1)}`);
    return `M${places.join(' ')}h0`;
  });

  const limit = condition && percent(y(condition.limit));
  const hatch = { id: 'hatch', width: 6, height: 6, patternUnits: 'userSpaceOnUse', patternTransform: 'rotate(45)' };
  return [
    isIncomplete && svg('pattern', hatch, svg('path', { d: 'M3 0v6' })),
    isIncomplete && svg('rect', { class: 'hatched', width: '100%', height: '100%' }),
    limit && svg('line', { class: 'limit', x2: '100%', y1: limit, y2: limit }),
    stretched(...curveElements(points, steps, x, y), svg('path', { class: 'over', d: beyond.join('') })),
  ];
}
