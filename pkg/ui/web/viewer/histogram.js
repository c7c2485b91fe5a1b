// Lines by time and level. Warnings and errors stand on the base line, the others hang below it on
// a scale of their own. A drag zooms, a click goes to a time.

import { DEBUG, ERROR, INFO, LEVEL_TITLES, LEVELS, UNKNOWN, WARN } from '../common/levels.js';
import { findRise } from '../common/rise.js';
import { errorsOf, sum } from '../common/steps.js';
import { ranksOf } from '../common/terms.js';
import { toTs } from '../common/time.js';
import { Axis, Bars, levelTotals, timeTicks } from '../page/chart.js';
import { button, h, setText, svg, update } from '../page/dom.js';
import { counted, duration, moment, number, period } from '../page/format.js';
import { go } from '../page/route.js';

/** @import { Chart } from '../common/steps.js' */
/** @import { Status } from '../window/log-window.js' */
/** @import { Viewer } from './viewer.js' */

const HEIGHT = 64;
const BASE = 39;
const MIN_DRAG = 4;

/** @param {number} n */
const compact = (n) =>
  n >= 1e6 ? `${(n / 1e6).toFixed(1)} M` : n >= 1e4 ? `${number(n / 1000)} k` : n ? number(n) : '';

/** @param {Chart} chart */
const riseOf = ({ counts }) => findRise(counts.map(errorsOf), counts.map(sum));

export class Histogram {
  #bars = new Bars();
  #axis = new Axis();
  #brush = svg('rect', { class: 'brush', height: HEIGHT });
  #totals = LEVELS.map(() => h('b'));
  #scale = [h('span'), h('span'), h('span')];
  #readout = h('p', 'readout');
  /** A narrow page has it in place of the legend. */
  #errors = button({ class: 'link errors-only', title: 'Errors only' }, () => this.viewer.commands.errorsOnly.run());
  #plot = h(
    'div',
    { class: 'plot', tabindex: 0, role: 'slider', 'aria-label': 'Time', 'aria-valuenow': 0 },
    this.#bars.element,
    this.#axis.element,
  );
  /** @type {Chart | null} */
  #chart = null;
  /**
   * Start times of the steps at both ends of the brush.
   * @type {{ origin: number, head: number } | null}
   */
  #selection = null;
  /** @type {number | null} */
  #pressedX = null;

  /** @param {Viewer} viewer */
  constructor(viewer) {
    this.viewer = viewer;
    const ranks = ranksOf(viewer.terms);
    const legend = LEVELS.map((level, rank) => {
      const isOn = ranks.includes(rank);
      const toggled = [...LEVELS.keys()].filter((other) => ranks.includes(other) !== (other === rank));
      this.#bars.paths[rank].classList.toggle('off', !isOn);
      const attributes = {
        class: level,
        'aria-pressed': String(isOn),
        title: `${isOn ? 'Hide' : 'Show'} ${rank === UNKNOWN ? 'lines without a level' : `${level} lines`}`,
      };
      return button(
        attributes,
        () => viewer.addFilter([{ kind: 'level', ranks: toggled }]),
        `${LEVEL_TITLES[rank]} `,
        this.#totals[rank],
      );
    });
    this.#bars.element.append(this.#brush);
    this.element = h(
      'section',
      { class: 'histogram', 'aria-label': 'Lines by time and level' },
      h('div', { class: 'levels', role: 'group', 'aria-label': 'Levels' }, ...legend, this.#readout),
      this.#plot,
      h(
        'p',
        { class: 'scale', title: 'The highest bars: warnings and errors above the line, other lines below it' },
        ...this.#scale,
      ),
      this.#errors,
    );

    const plot = this.#plot;
    plot.addEventListener('pointerdown', (event) => {
      if (event.button) return;
      plot.setPointerCapture(event.pointerId);
      this.#pressedX = event.clientX;
      this.#select(this.#stepAt(event), false);
    });
    plot.addEventListener('pointermove', (event) => this.#select(this.#stepAt(event), this.#pressedX !== null));
    plot.addEventListener('pointerup', (event) => {
      if (this.#pressedX === null || !this.#selection) return;
      if (Math.abs(event.clientX - this.#pressedX) >= MIN_DRAG) return this.#zoom();
      viewer.goTo(toTs(this.#selection.head));
      viewer.scroller.element.focus();
    });
    for (const type of ['pointerleave', 'pointercancel', 'blur']) {
      plot.addEventListener(type, () => {
        [this.#selection, this.#pressedX] = [null, null];
        this.#drawBrush();
      });
    }
    plot.addEventListener('focus', () => this.#startAtRise());
    plot.addEventListener('keydown', (event) => this.#onKey(event));
  }

  focus() {
    this.#plot.focus();
  }

  /** @param {Status} status */
  draw({ chart, chartFailure }) {
    this.#chart = chart;
    if (!chart) return setText(this.#readout, chartFailure && `No counts: ${chartFailure}`);
    const { counts, start, size } = chart;
    this.#bars.frame(counts.length, HEIGHT, BASE);
    setText(this.#scale[0], compact(this.#bars.stack(counts, [ERROR, 0, WARN], BASE, 1 - BASE)));
    setText(this.#scale[1], compact(this.#bars.stack(counts, [INFO, UNKNOWN, DEBUG], BASE + 1, HEIGHT - BASE - 1)));
    setText(this.#scale[2], `/ ${duration(size)}`);
    this.#axis.draw(timeTicks(chart));
    setText(this.#errors, counted(sum(counts.map(errorsOf)), 'error'));
    for (const [rank, total] of levelTotals(counts).entries()) setText(this.#totals[rank], number(total));
    const rise = riseOf(chart);
    const summary = rise ? `Error spike at ${moment(start + rise.start * size)}` : 'No error spike';
    update(this.#plot, {
      'aria-label': `${summary}. Arrows move, Shift extends, Enter zooms`,
      'aria-valuemax': counts.length,
    });
    if (this.#plot === document.activeElement) this.#startAtRise();
    this.#drawBrush();
  }

  #startAtRise() {
    if (this.#selection || !this.#chart) return;
    this.#select(riseOf(this.#chart)?.start ?? Infinity, false);
  }

  /** @param {PointerEvent} event */
  #stepAt({ clientX }) {
    const { left, width } = this.#plot.getBoundingClientRect();
    return Math.floor(((clientX - left) / width) * (this.#chart?.counts.length ?? 0));
  }

  /**
   * @param {number} step
   * @param {boolean} extend
   */
  #select(step, extend) {
    if (!this.#chart) return;
    const { start, size, counts } = this.#chart;
    const head = start + Math.max(0, Math.min(step, counts.length - 1)) * size;
    this.#selection = { origin: extend ? (this.#selection?.origin ?? head) : head, head };
    this.#drawBrush();
  }

  #range() {
    if (!this.#selection || !this.#chart) return null;
    const { origin, head } = this.#selection;
    return { from: Math.min(origin, head), to: Math.max(origin, head) + this.#chart.size };
  }

  #zoom() {
    const range = this.#range();
    if (range) go(range);
  }

  #drawBrush() {
    const range = this.#range();
    if (!range || !this.#chart) {
      update(this.#brush, { width: 0 });
      return setText(this.#readout, '');
    }
    const { start, size, counts } = this.#chart;
    const [first, end] = [Math.max(0, (range.from - start) / size), (range.to - start) / size];
    const totals = levelTotals(counts.slice(first, end));
    const text = `${period(range.from, range.to)}: ${counted(sum(totals), 'line')}, ${counted(errorsOf(totals), 'error')}`;
    update(this.#brush, { x: first, width: Math.max(0, end - first) });
    update(this.#plot, { 'aria-valuenow': first, 'aria-valuetext': text });
    setText(this.#readout, text);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const step = { ArrowLeft: -1, ArrowRight: 1, Home: -Infinity, End: Infinity }[event.key];
    if (event.key === 'Escape') this.viewer.scroller.element.focus();
    else if (event.key === 'Enter') this.#zoom();
    else if (step && this.#chart && this.#selection) {
      this.#select((this.#selection.head - this.#chart.start) / this.#chart.size + step, event.shiftKey);
    } else return;
    event.preventDefault();
  }
}
