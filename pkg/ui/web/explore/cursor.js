// The cursor of a chart, moved by mouse, finger and keys: it shows a point, opens its lines, and
// selects the span to compare.

import { h, setText, update } from '../page/dom.js';
import { counted, period } from '../page/format.js';
import { currentRoute, go, hrefOf, visit } from '../page/route.js';
import { exactTime } from './graph.js';
import { linesHref } from './links.js';
import { formatValue } from './units.js';

/** @import { Route } from '../page/route.js' */
/** @import { Graph } from './graph.js' */
/** @import { Plot, Series, Span } from './plot.js' */

/** Distances in pixels. */
const DRAG_DISTANCE = 6;
const GRIP_REACH = 12;
const TIP_DISTANCE = 12;
const STEPS_PER_PAGE = 10;

/**
 * The choice of what to compare. Without `to`, the time after `from` is compared with that before.
 * @param {{ from: number, to?: number }} span
 */
export const comparing = (span) => ({ compare: { ...span, with: currentRoute().compare?.with } });

export class ChartCursor {
  /**
   * The screen that compares the spans of this chart, if it is not the open one.
   * @type {Partial<Route>}
   */
  screen = {};
  /** @type {Plot | null} */
  #plot = null;
  /** The indexes of steps, which stay the same while a live chart moves on. */
  #index = /** @type {number | null} */ (null);
  #anchor = /** @type {number | null} */ (null);
  #key = /** @type {string | null} */ (null);
  /** @type {{ x: number, anchor: number, isDragging: boolean } | null} */
  #press = null;
  #isOnAxis = false;
  #value = h('b');
  #name = h('span', 'mono');
  #time = h('span', 'quiet');
  #lines = h('a', { tabindex: -1 });
  #compare = h('a', { tabindex: -1 });
  #tip = h(
    'p',
    { class: 'tip', hidden: true },
    h('span', '', this.#value, ' ', this.#name),
    this.#time,
    this.#lines,
    this.#compare,
  );
  #voice = h('p', { class: 'unseen', role: 'status' });

  /**
   * @param {Graph} graph
   * @param {Span | null} compared
   * @param {() => void} onMove
   */
  constructor(graph, compared, onMove) {
    this.graph = graph;
    this.compared = compared;
    this.onMove = onMove;
    const { area, frame } = graph;
    frame.append(this.#tip, this.#voice);
    area.addEventListener('pointerdown', (event) => this.#onPress(event));
    area.addEventListener('pointermove', (event) => this.#onPointer(event));
    area.addEventListener('pointerup', (event) => this.#onRelease(event));
    area.addEventListener('pointercancel', () => this.#clear());
    area.addEventListener('pointerleave', ({ pointerType }) => pointerType === 'mouse' && this.#clear());
    // The tip may appear under the finger, and must not get the click of the same tap.
    area.addEventListener('touchend', (event) => event.cancelable && event.preventDefault());
    area.addEventListener('keydown', (event) => this.#onKey(event));
  }

  /** The place of the cursor among the steps, or -1. */
  get step() {
    return this.#plot?.steps.findIndex(({ index }) => index === this.#index) ?? -1;
  }

  /** @returns {Series | undefined} */
  get series() {
    return this.#plot?.series.find(({ key }) => key === this.#key);
  }

  /** @returns {Span | null} */
  get #selection() {
    if (this.#anchor === null || this.#index === null) return null;

    const first = Math.min(this.#anchor, this.#index);
    const last = Math.max(this.#anchor, this.#index);
    const steps = this.#plot?.steps.filter(({ index }) => index >= first && index <= last) ?? [];
    const span = { from: steps[0]?.from, to: steps[steps.length - 1]?.to };
    return span.from < span.to ? span : null;
  }

  /** @param {string | null} key of the series whose row is pointed at */
  point(key) {
    this.#key = key;
    this.draw();
  }

  #clear() {
    this.#index = null;
    this.#anchor = null;
    this.#press = null;
    this.point(null);
  }

  draw(plot = this.#plot) {
    this.#plot = plot;
    if (!plot) return;

    const { step, series } = this;
    this.graph.mark({ step, series, span: this.#selection ?? this.compared });
    this.#tip.hidden = step < 0;
    if (step >= 0) this.#drawTip(plot, step);
    this.onMove();
  }

  /**
   * @param {Plot} plot
   * @param {number} step
   */
  #drawTip(plot, step) {
    const selection = this.#selection;
    const series = selection || this.#isOnAxis ? undefined : this.series;
    const { from, to, isIncomplete } = plot.steps[step];
    const point = series?.points[step] ?? null;
    setText(this.#value, series ? formatValue(point, plot.unit) : '');
    setText(this.#name, series?.name ?? '');

    const time =
      plot.kind === 'query' && !selection ? exactTime(to) : period(selection?.from ?? from, selection?.to ?? to);
    setText(this.#time, time + (isIncomplete && !selection ? ', incomplete' : ''));

    const lines = series?.lines?.[step];
    const href = series && lines !== 0 && linesHref(plot, series.terms, step);
    const these = lines === 1 ? 'this line' : lines ? `these ${counted(lines, 'line')}` : 'its lines';
    setText(this.#lines, href ? `Show ${these}` : 'No lines');
    update(this.#lines, { href, hidden: !series || !plot.linesOf });

    const canCompare = plot.linesOf !== null && (selection !== null || from > plot.steps[0].from);
    setText(this.#compare, selection ? 'Compare selection' : `Compare before and after ${exactTime(from, from)}`);
    update(this.#compare, {
      href: canCompare && hrefOf({ ...this.screen, ...comparing(selection ?? { from }) }),
      hidden: !canCompare,
      class: series && 'second',
    });

    const { width, height } = this.graph.frame.getBoundingClientRect();
    const { offsetWidth, offsetHeight, style } = this.#tip;
    const x = this.graph.x(step) * width;
    const y = (series && point !== null ? this.graph.y(point) : 0) * height;
    const left = x > offsetWidth + TIP_DISTANCE ? x - offsetWidth - TIP_DISTANCE : x + TIP_DISTANCE;
    style.left = `${Math.max(0, Math.min(left, width - offsetWidth))}px`;

    // Where the tip has no room beside its point, it stands above or below.
    const isBeside = left + offsetWidth <= width;
    const apart = y > height / 2 ? y - offsetHeight - TIP_DISTANCE : y + TIP_DISTANCE;
    style.top = `${Math.max(0, isBeside ? Math.min(y - TIP_DISTANCE, height - offsetHeight) : apart)}px`;
  }

  /**
   * The step that is nearest to a place from 0 to 1.
   * @param {Plot} plot
   * @param {number} x
   */
  #stepAt(plot, x) {
    const distances = plot.steps.map((_, step) => Math.abs(this.graph.x(step) - x));
    return distances.indexOf(Math.min(...distances));
  }

  /** @param {PointerEvent} event */
  #onPointer(event) {
    const plot = this.#plot;
    if (!plot) return;

    const box = this.graph.frame.getBoundingClientRect();
    const step = this.#stepAt(plot, (event.clientX - box.left) / box.width);
    const y = (event.clientY - box.top) / box.height;
    const candidates = plot.series.filter(({ points }) => points[step] !== null);
    const withLines = candidates.filter(({ lines }) => lines?.[step] !== 0);
    /** @param {Series} series */
    const distance = ({ points }) => Math.abs(this.graph.y(points[step] ?? 0) - y);
    const [nearest] = (withLines.length ? withLines : candidates).sort((a, b) => distance(a) - distance(b));

    const press = this.#press;
    if (press && plot.linesOf && Math.abs(event.clientX - press.x) > DRAG_DISTANCE) press.isDragging = true;
    this.#anchor = press?.isDragging ? press.anchor : null;
    this.#index = plot.steps[step].index;
    this.#isOnAxis = y > 1;
    this.#tip.classList.toggle('follows', event.pointerType === 'mouse');
    this.point((nearest ?? plot.series[0])?.key ?? null);
  }

  /** @param {PointerEvent} event */
  #onPress(event) {
    const plot = this.#plot;
    if (event.button !== 0 || !plot) return;

    this.#press = null;
    this.#onPointer(event);

    // A drag from one edge of the compared span keeps the other.
    const box = this.graph.frame.getBoundingClientRect();
    /** @param {number} time */
    const isNear = (time) => Math.abs(box.left + this.graph.xOfTime(time) * box.width - event.clientX) < GRIP_REACH;
    const { compared } = this;
    const kept = compared && (isNear(compared.to) ? compared.from : isNear(compared.from) ? compared.to - 1 : null);
    const anchor = kept === null ? undefined : plot.steps.find(({ to }) => to > kept);
    this.#press = { x: event.clientX, anchor: (anchor ?? plot.steps[this.step]).index, isDragging: false };
    this.graph.area.setPointerCapture(event.pointerId);
  }

  /** @param {PointerEvent} event */
  #onRelease({ pointerType, ctrlKey, metaKey }) {
    const press = this.#press;
    this.#press = null;
    // A finger first shows the point, and then takes one of its links.
    if (!press || (pointerType !== 'mouse' && !press.isDragging)) return;

    const href = (press.isDragging || this.#isOnAxis ? this.#compare : this.#lines).getAttribute('href');
    if (href && (ctrlKey || metaKey)) open(href, '_blank', 'noopener');
    else if (href) visit(href);
  }

  /** Compares the time after the cursor with that before it. Returns false without a cursor. */
  compareAround() {
    const step = this.#plot?.steps[this.step];
    if (step) go(comparing({ from: step.from }));
    return step !== undefined;
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const plot = this.#plot;
    if (!plot || event.altKey || event.ctrlKey || event.metaKey) return;

    const { key, shiftKey } = event;
    const stepMove = {
      ArrowLeft: -1,
      ArrowRight: 1,
      PageUp: -STEPS_PER_PAGE,
      PageDown: STEPS_PER_PAGE,
      Home: -Infinity,
      End: Infinity,
    }[key];
    const seriesMove = { ArrowUp: -1, ArrowDown: 1 }[key];
    if (stepMove || seriesMove) {
      this.#move(plot, stepMove ?? 0, seriesMove ?? 0, shiftKey && plot.linesOf !== null);
    } else if (key === 'Enter' && this.step >= 0) {
      const href = (this.#selection ? this.#compare : this.#lines).getAttribute('href');
      if (href) visit(href);
    } else if (key === 'Escape' && this.step >= 0) {
      this.#clear();
    } else {
      return;
    }
    event.preventDefault();
  }

  /**
   * @param {Plot} plot
   * @param {number} stepMove
   * @param {number} seriesMove
   * @param {boolean} selects
   */
  #move({ steps, series }, stepMove, seriesMove, selects) {
    /** @type {(place: number, all: unknown[]) => number} */
    const within = (place, all) => Math.max(0, Math.min(all.length - 1, place));
    // The first key puts the cursor on the newest step.
    const isNew = this.step < 0;
    const start = isNew ? steps.length - 1 : this.step;
    const step = within(start + (isNew && Number.isFinite(stepMove) ? 0 : stepMove), steps);
    const place = series.findIndex(({ key }) => key === this.#key);

    this.#anchor = selects ? (this.#anchor ?? steps[start].index) : null;
    this.#index = steps[step].index;
    this.#isOnAxis = false;
    this.#tip.classList.remove('follows');
    this.point(series[within(place + seriesMove, series)]?.key ?? null);

    const action = this.#selection ? this.#compare : this.#lines;
    const parts = [this.#value, this.#name, this.#time, action].map((part) => part.textContent);
    setText(this.#voice, parts.filter(Boolean).join(', '));
  }
}
