// Bars and time axes. A bar is a vertical stroke, one unit apart from the next.

import { ERROR, LEVELS } from '../common/levels.js';
import { stepSize, sum } from '../common/steps.js';
import { DAY, MINUTE, SECOND } from '../common/time.js';
import { setText, svg, update } from './dom.js';
import { clock, dayName, zoneOffset } from './format.js';

/** @import { Chart } from '../common/steps.js' */

const MAX_TICKS = 7;

export class Bars {
  paths = LEVELS.map((level) => svg('path', { class: level }));
  line = svg('path', { class: 'base' });
  element = svg('svg', { class: 'bars', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, this.line, ...this.paths);

  /**
   * @param {number} steps
   * @param {number} height
   * @param {number} base position of the base line
   */
  frame(steps, height, base) {
    update(this.element, { viewBox: `0 0 ${steps} ${height}` });
    update(this.line, { d: `M0 ${base + 0.5}h${steps}` });
  }

  /**
   * Stacks levels on a scale of their own, and returns the count of the highest bar.
   * @param {number[][]} counts
   * @param {number[]} ranks
   * @param {number} base
   * @param {number} extent negative upwards
   */
  stack(
    counts,
    ranks,
    base,
    extent,
    peak = Math.max(0, ...counts.map((step) => sum(ranks.map((rank) => step[rank])))),
  ) {
    const strokes = LEVELS.map(() => '');
    const [sign, room] = [Math.sign(extent), Math.abs(extent) - 2 * (ranks.length - 1)];
    counts.forEach((step, index) => {
      let y = base;
      for (const rank of ranks.filter((candidate) => step[candidate])) {
        // A single error must be visible.
        const height = Math.max(rank <= ERROR ? 2 : 1, Math.round((step[rank] / peak) * room));
        strokes[rank] += `M${index + 0.5} ${y}v${sign * height}`;
        y += sign * (height + 1);
      }
    });
    for (const rank of ranks) update(this.paths[rank], { d: strokes[rank] });
    return peak;
  }
}

export class Axis {
  #labels = Array.from({ length: MAX_TICKS + 1 }, () => svg('text', { y: '75%' }));
  element = svg('svg', { class: 'axis', 'aria-hidden': 'true' }, ...this.#labels);

  /** @param {{ at: number, text: string, style?: string }[]} ticks `at` goes from 0 to 1 */
  draw(ticks) {
    this.#labels.forEach((label, index) => {
      const { at, text, style } = ticks[index] ?? { at: 0, text: '' };
      update(label, {
        x: `${(at * 100).toFixed(2)}%`,
        class: style,
        'text-anchor': at > 0.94 ? 'end' : at > 0.04 && 'middle',
      });
      setText(label, text);
    });
  }
}

/**
 * Round times within a chart.
 * @param {Chart} chart
 */
export function timeTicks({ start, size, counts }) {
  const span = size * counts.length;
  const every = stepSize(span, MAX_TICKS);
  const offset = zoneOffset(start);
  const ticks = [];
  for (let wall = Math.ceil((start + offset) / every) * every; wall - offset < start + span; wall += every) {
    const time = wall - zoneOffset(wall - offset);
    const text = wall % DAY === 0 ? dayName(time, 3) : clock(time, every < SECOND ? 12 : every < MINUTE ? 8 : 5);
    ticks.push({ at: (time - start) / span, text });
  }
  return ticks;
}

/**
 * Lines per level.
 * @param {number[][]} counts
 */
export const levelTotals = (counts) => LEVELS.map((_, rank) => sum(counts.map((step) => step[rank])));
