// The geometry of curves. Places go from 0 to 1, rightwards and downwards.

import { svg } from '../page/dom.js';

/** @import { Step } from './plot.js' */

const EXTENT = 1000;

/**
 * Paths by their style. A missing value breaks a curve, and a value without neighbours is a dot.
 * @param {(number | null)[]} points
 * @param {Step[]} steps
 * @param {(step: number) => number} x
 * @param {(value: number) => number} y
 */
export function curvePaths(points, steps, x, y) {
  const paths = { solid: '', partial: '', filling: '', dots: '' };
  /** @param {number} step */
  const place = (step) => `${(x(step) * EXTENT).toFixed(1)} ${(y(points[step] ?? 0) * EXTENT).toFixed(1)}`;
  let previous = '';
  for (const [step, point] of points.entries()) {
    if (point === null || (points[step - 1] ?? null) === null) {
      previous = '';
      if (point !== null && (points[step + 1] ?? null) === null) paths.dots += `M${place(step)}h0`;
      continue;
    }

    const ends = [steps[step - 1], steps[step]];
    const cutStyle = ends.some((end) => end.isCut) ? 'filling' : 'solid';
    const style = ends.some((end) => end.isIncomplete) ? 'partial' : cutStyle;
    paths[style] += `${style === previous ? '' : `M${place(step - 1)}`} ${place(step)}`;
    previous = style;
  }
  return paths;
}

/** @param {Parameters<typeof curvePaths>} curve */
export const curveElements = (...curve) =>
  Object.entries(curvePaths(...curve)).flatMap(([style, d]) => (d ? svg('path', { class: style, d }) : []));

/**
 * An area that stretches its curves to its own size.
 * @param {SVGElement[]} curves
 */
export const stretched = (...curves) =>
  svg('svg', { viewBox: `0 0 ${EXTENT} ${EXTENT}`, preserveAspectRatio: 'none' }, ...curves);

/**
 * Moves places apart until they have a distance, and keeps their order.
 * @param {number[]} places
 * @param {number} distance
 */
export function spread(places, distance) {
  const gap = Math.min(distance, 1 / Math.max(1, places.length - 1));
  const order = [...places.keys()].sort((a, b) => places[a] - places[b] || a - b);
  const moved = [...places];

  let least = 0;
  for (const index of order) {
    moved[index] = Math.max(moved[index], least);
    least = moved[index] + gap;
  }

  let most = 1;
  for (const index of order.reverse()) {
    moved[index] = Math.min(moved[index], most);
    most = moved[index] - gap;
  }
  return moved;
}
