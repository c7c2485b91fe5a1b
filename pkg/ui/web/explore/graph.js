// The picture of a plot. Curves are stretched; text and dots are placed in percent and keep their
// size.

import { MINUTE, now, SECOND } from '../common/time.js';
import { timeTicks } from '../page/chart.js';
import { fill, h, svg, update } from '../page/dom.js';
import { moment } from '../page/format.js';
import { curveElements, spread, stretched } from './curves.js';
import { highest } from './plot.js';
import { axisMarks } from './units.js';

/** @import { Plot, Series, Span } from './plot.js' */

/** @typedef {{ plot: Plot, size: number, isLive: boolean, incomplete: Span[] }} Picture */
/** @typedef {{ step: number, series: Series | undefined, span: Span | null }} Marks */

const MAX_NAME_LENGTH = 14;
const MAX_PEAKS = 3;
/** Distances in units of the font's size. */
const LABEL_HEIGHT = 1.25;
const LABEL_WIDTH = 5;
const MARK_HEIGHT = 2.5;

/** @param {number} place */
const percent = (place) => `${(place * 100).toFixed(2)}%`;

/**
 * The ends of names such as paths and pods differ more often than their beginnings.
 * @param {string} name
 */
const shortened = (name) => (name.length > MAX_NAME_LENGTH ? `…${name.slice(1 - MAX_NAME_LENGTH)}` : name);

/**
 * A time with as many digits as it has.
 * @param {number} ms
 */
export const exactTime = (ms, reference = now()) => moment(ms, reference, ms % SECOND ? 12 : ms % MINUTE ? 8 : 5);

export class Graph {
  #ground = svg('g', { 'aria-hidden': 'true' });
  #times = svg('g', { class: 'times', 'aria-hidden': 'true' });
  #curves = stretched();
  #names = svg('g', { 'aria-hidden': 'true' });
  #marks = svg('g', { 'aria-hidden': 'true' });
  /** @type {Picture | null} */
  #picture = null;
  #range = { from: 0, to: 1 };
  #values = { lowest: 0, highest: 1 };
  #box = { width: 1, height: 1, fontSize: 1 };
  area = svg(
    'svg',
    { role: 'application', tabindex: 0 },
    this.#ground,
    this.#times,
    this.#curves,
    this.#names,
    this.#marks,
  );

  /** @param {string} style */
  constructor(style) {
    const hatch = { id: 'hatch', width: 6, height: 6, patternUnits: 'userSpaceOnUse', patternTransform: 'rotate(45)' };
    this.area.prepend(svg('pattern', hatch, svg('path', { d: 'M3 0v6' })));
    this.frame = h('div', '', this.area);
    this.element = h('figure', `graph ${style}`, this.frame);
  }

  /** @param {number} time */
  xOfTime(time) {
    const { from, to } = this.#range;
    return Math.min(1, Math.max(0, (time - from) / (to - from)));
  }

  /**
   * A typed query has its value at the end of a step, and a sentence in all of it.
   * @param {number} step
   */
  x = (step) => {
    const { plot, size, isLive } = /** @type {Picture} */ (this.#picture);
    const { from, to, index } = plot.steps[step];
    return this.xOfTime(plot.kind === 'query' ? to : (from + (isLive ? (index + 1) * size : to)) / 2);
  };

  /** @param {number} value */
  y = (value) => (this.#values.highest - value) / (this.#values.highest - this.#values.lowest);

  /** @param {Span} span */
  #band({ from, to }) {
    return { x: percent(this.xOfTime(from)), width: percent(this.xOfTime(to) - this.xOfTime(from)), height: '100%' };
  }

  /** @param {Picture} picture */
  draw(picture) {
    const { plot, size, isLive } = picture;
    const { steps, series } = plot;
    const end = steps[steps.length - 1].to;
    const { width, height } = this.frame.getBoundingClientRect();
    this.#picture = picture;
    this.#range = { from: steps[0].from, to: isLive ? (Math.floor(end / size) + 1) * size : end };
    this.#box = { width, height, fontSize: Number.parseFloat(getComputedStyle(this.area).fontSize) || 1 };
    update(this.area, { 'aria-label': `Chart of ${plot.title}. Arrow keys move through its points` });

    this.#drawGround(picture);
    const curves = series.map(({ style, points }) =>
      svg('g', { class: style }, ...curveElements(points, steps, this.x, this.y)),
    );
    fill(this.#curves, ...curves.reverse());
    fill(this.#names, ...this.#peaks(series), this.#ends(picture));
  }

  /** @param {Picture} picture */
  #drawGround({ plot, size, isLive, incomplete }) {
    const { width, height, fontSize } = this.#box;
    const values = plot.series.flatMap(({ points }) => points.filter((point) => point !== null));
    const most = Math.min(6, Math.max(3, Math.floor(height / fontSize / MARK_HEIGHT)));
    const marks = axisMarks(Math.min(0, ...values), Math.max(0, ...values), plot.unit, most);
    this.#values = { lowest: marks[0].value, highest: marks[marks.length - 1].value };
    const grid = marks.flatMap(({ value, text }) => {
      const y = percent(this.y(value));
      return [
        svg('line', { class: value === 0 && 'zero', x2: '100%', y1: y, y2: y }),
        svg('text', { x: -6, y, dy: 4 }, text),
      ];
    });

    const hatches = incomplete.flatMap((span) => {
      const middle = this.xOfTime((span.from + span.to) / 2);
      const hasRoom = Math.min(middle, 1 - middle) * width > 1.8 * LABEL_WIDTH * fontSize;
      return [
        svg('rect', { class: 'hatched', ...this.#band(span) }),
        hasRoom && svg('text', { x: percent(middle), y: -8, 'text-anchor': 'middle' }, 'incomplete'),
      ];
    });
    const { to } = this.#range;
    const hasRoomAbove = width > (0.6 * plot.caption.length + LABEL_WIDTH) * fontSize;
    fill(
      this.#ground,
      ...hatches,
      isLive && svg('rect', { class: 'newest-step', ...this.#band({ from: to - size, to }) }),
      isLive && hasRoomAbove && svg('text', { x: '100%', y: -8, 'text-anchor': 'end' }, 'in progress'),
      svg('rect', { class: 'time-axis', y: '100%', width: '100%', height: '2.2em' }),
      svg('text', { y: -8 }, plot.caption),
      svg('g', { class: 'grid' }, ...grid),
    );
  }

  /**
   * The marks of the series at the peaks that stand out.
   * @param {Series[]} all
   */
  #peaks(all) {
    const { width, height, fontSize } = this.#box;
    /** @type {{ x: number, y: number, series: Series }[]} */
    const peaks = [];
    for (const series of all.length > 1 ? all : []) {
      const peak = highest(series.points);
      if (peak === null || peaks.length === MAX_PEAKS) continue;

      const values = series.points.filter((point) => point !== null).sort((a, b) => a - b);
      const x = this.x(series.points.indexOf(peak));
      const y = this.y(peak);
      const standsOut = this.y(values[values.length >> 1]) - y > 0.15;
      const isFree = peaks.every((other) => Math.hypot((other.x - x) * width, (other.y - y) * height) > 1.5 * fontSize);
      if (standsOut && isFree && y * height > 1.5 * fontSize) peaks.push({ x, y, series });
    }
    return peaks.map(({ x, y, series }) =>
      svg('text', { class: `peak ${series.style}`, x: percent(x), y: percent(y), dy: -6 }, series.mark),
    );
  }

  /** @param {Picture} picture */
  #ends({ plot, isLive }) {
    const { height, fontSize } = this.#box;
    const distance = (LABEL_HEIGHT * fontSize) / height;
    const series = plot.series.filter(({ points }) => highest(points) !== null).slice(0, Math.floor(1 / distance) + 1);
    const lasts = series.map(({ points }) => points.findLastIndex((point) => point !== null));
    // Names stand at the last finished step, so that they do not move while the newest one fills.
    const finished = plot.steps.findLastIndex((step) => !step.isCut);
    const places = series.map(({ points }, index) => this.y(points[finished] ?? points[lasts[index]] ?? 0));
    const labelPlaces = spread(places, distance);

    const ends = series.map(({ style, mark, name, points }, index) => {
      const y = percent(places[index]);
      const newest = { cx: percent(this.x(lasts[index])), cy: percent(this.y(points[lasts[index]] ?? 0)) };
      const labelY = percent(labelPlaces[index]);
      const isFilling = isLive && lasts[index] === plot.steps.length - 1 && plot.steps[lasts[index]].isCut;
      const words = [svg('tspan', { class: 'n' }, mark), svg('tspan', { class: 'word' }, ` ${shortened(name)}`)];
      return svg(
        'g',
        { class: style },
        svg(
          'svg',
          { x: '100%' },
          svg('line', { x1: 4, x2: 16, y1: y, y2: labelY }),
          svg('text', { x: 18, y: labelY, dy: 4 }, ...words),
        ),
        isFilling && svg('circle', { class: 'hollow', ...newest, r: 2.5 }),
      );
    });
    return svg('g', { class: 'ends' }, ...ends);
  }

  /**
   * Draws the cursor and the selected span.
   * @param {Marks} marks the step is -1 without a cursor
   */
  mark({ step, series: pointed, span }) {
    if (!this.#picture) return;

    const { series, steps, kind } = this.#picture.plot;
    for (const [index, curve] of [...this.#curves.children].reverse().entries()) {
      curve.classList.toggle('pointed', series[index] === pointed);
    }

    const x = step < 0 ? '' : percent(this.x(step));
    const dots = series.map((one) => {
      const point = one.points[step] ?? null;
      const r = one === pointed ? 5 : 3.5;
      return point !== null && svg('circle', { class: one.style, cx: x, cy: percent(this.y(point)), r });
    });
    const edges = span ? [span.from, span.to] : [];
    const grips = edges.map((time) =>
      svg(
        'svg',
        { x: percent(this.xOfTime(time)), y: '50%' },
        svg('rect', { class: 'grip', x: -2, y: -10, width: 4, height: 20, rx: 2 }),
      ),
    );
    fill(
      this.#marks,
      span && svg('rect', { class: 'brush', ...this.#band(span) }),
      ...grips,
      x && svg('line', { class: 'cursor', x1: x, x2: x, y2: '100%' }),
      ...dots.reverse(),
    );

    const exact = edges.map((time) => ({ at: this.xOfTime(time), text: exactTime(time, time) }));
    const time = steps[step]?.[kind === 'query' ? 'to' : 'from'];
    this.#drawTimes(x ? [{ at: this.x(step), text: exactTime(time, time) }, ...exact] : exact);
  }

  /**
   * Round times make room for exact ones, and for each other.
   * @param {{ at: number, text: string }[]} exact
   */
  #drawTimes(exact) {
    const { from, to } = this.#range;
    const { width, fontSize } = this.#box;
    /** @type {typeof exact} */
    const shown = [];
    for (const tick of [...exact, ...timeTicks({ start: from, size: to - from, counts: [[]] })]) {
      if (shown.every(({ at }) => Math.abs(at - tick.at) * width > LABEL_WIDTH * fontSize)) shown.push(tick);
    }

    const labels = shown.map((tick) => {
      const isAtEnd = (1 - tick.at) * width < (LABEL_WIDTH * fontSize) / 2;
      const style = [exact.includes(tick) && 'exact', isAtEnd && 'at-end'].filter(Boolean).join(' ');
      return svg('text', { class: style, x: percent(tick.at), y: '100%', dy: '1.55em' }, tick.text);
    });
    fill(this.#times, ...labels);
  }
}
