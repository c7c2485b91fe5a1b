// The answer of a backtest: a sentence, the curve against the limit, and the newest firings.

import { sum } from '../common/steps.js';
import { DAY, now } from '../common/time.js';
import { leavesOf } from '../explore/metric-text.js';
import { axisMarks, formatExactly, formatValue } from '../explore/units.js';
import { timeTicks } from '../page/chart.js';
import { button, fill, h, svg } from '../page/dom.js';
import { counted, duration, moment, number } from '../page/format.js';
import { hrefOf } from '../page/route.js';
import { envelopeOf, fromFirstValue, roundLimit, simulate } from './backtest.js';
import { curveWithLimit, percent } from './curve.js';
import { isFloor, lengthName, linesBehind } from './expression.js';

/** @import { Unit } from '../explore/units.js' */
/** @import { Child } from '../page/dom.js' */
/** @import { Firing, History, Policy } from './backtest.js' */

/**
 * @typedef {object} Trial
 * @property {History} history
 * @property {number} span
 * @property {Policy} policy
 * @property {string} measured
 * @property {number} window
 * @property {Unit} unit
 * @property {boolean} countsLines
 * @property {boolean} isPerStream the rule has an alert for each stream, and the test sums them
 * @property {boolean} isOnlyBeyond the history lacks the values that keep the limit
 */

const MAX_POINTS = 480;
const MAX_LISTED = 5;
const MAX_MARKS = 300;
/** More firings in a day than this are noise, and a limit that leaves three is offered. */
const MANY_FIRINGS = 10;
const FEW_FIRINGS = 3;
export const LONG_SPAN = 7 * DAY;

/** @param {number} n */
const times = (n) => ['', 'once', 'twice'][n] ?? `${number(n)} times`;

/** @param {number} span */
const spanName = (span) => (span === DAY ? 'the last 24 h' : `the last ${span / DAY} days`);

export class BacktestView {
  #verdict = h('p', { role: 'status' });
  #graph = h('figure', { class: 'graph', hidden: true });
  #firings = h('ul');
  #note = h('p', 'hint');
  element = h(
    'section',
    { class: 'backtest', 'aria-label': 'Backtest' },
    this.#verdict,
    this.#graph,
    this.#firings,
    this.#note,
  );

  /** @param {{ setLimit: (limit: number) => void, setSpan: (span: number) => void }} offers */
  constructor(offers) {
    this.offers = offers;
  }

  /**
   * Says why there is no answer. The last picture stays, so that the dialog keeps its height.
   * @param {Child[]} reason
   */
  say(...reason) {
    fill(this.#verdict, ...reason);
    this.element.classList.add('outdated');
    fill(this.#firings);
    fill(this.#note);
  }

  /** @param {number} span */
  sayTesting(span) {
    this.say(`Testing the rule on ${spanName(span)} …`);
  }

  /** @param {Trial} trial */
  draw(trial) {
    const { history, policy, countsLines, isOnlyBeyond } = trial;
    const { firings, brief } = simulate(history, policy);
    const isLow = isFloor(policy.condition);
    const missing = countsLines && !isLow && !isOnlyBeyond ? 0 : null;
    const drawn = isOnlyBeyond ? history : fromFirstValue(history);
    const points = envelopeOf(drawn, { most: MAX_POINTS, isLow, missing });

    this.element.classList.remove('outdated');
    fill(this.#verdict, ...(firings.length ? this.#fired(trial, firings) : this.#calm(trial, points)));
    this.#drawGraph({ ...trial, history: drawn }, points, firings);
    fill(this.#firings, ...firings.slice(-MAX_LISTED).map((firing) => firingRow(trial, firing)));

    const isRising = countsLines && !isLow && !policy.pendingFor && !trial.isPerStream;
    const notes = [
      history.warning && `Lines may be missing, so the test is not exact: ${history.warning.replace(/\.?$/, '.')}`,
      firings.length > MAX_LISTED && `These are the last ${MAX_LISTED}.`,
      brief &&
        `${counted(brief, firings.length ? 'more peak' : 'peak')} lasted less than ${lengthName(policy.pendingFor)}.`,
      isRising && `The backtest evaluates every ${lengthName(history.step)}; the rule also fires in between.`,
      trial.isPerStream &&
        `Each stream has its own alert, until ${lengthName(policy.keepFiringFor)} after its last line.`,
    ];
    fill(this.#note, notes.filter(Boolean).join(' '));
  }

  /**
   * @param {Trial} trial
   * @param {Firing[]} firings
   */
  #fired({ history, span, policy, unit, isPerStream }, firings) {
    const isLow = isFloor(policy.condition);
    const bound = history.warning ? 'about ' : isPerStream ? 'at least ' : '';
    const total = sum(firings.map(({ firedAt, resolvedAt = now() }) => resolvedAt - firedAt));
    const sentence = [
      h('b', '', `Would have fired ${bound}${times(firings.length)} in ${spanName(span)},`),
      ` for ${duration(total)} in total. `,
    ];
    if (isPerStream || firings.length <= (MANY_FIRINGS * span) / DAY) return sentence;

    const worst = firings.map((firing) => firing.worst).sort((a, b) => (isLow ? a - b : b - a));
    const rounded = roundLimit(worst[FEW_FIRINGS], isLow);
    const limit = unit.kind === 'count' ? Math.ceil(rounded) : rounded;
    const isOffered = limit > 0 && Number.isFinite(limit) && limit !== policy.condition?.limit;
    return [
      ...sentence,
      isOffered && button('offer', () => this.offers.setLimit(limit), `Try ${formatExactly(limit, unit)}`),
    ];
  }

  /**
   * @param {Trial} trial
   * @param {(number | null)[]} points
   */
  #calm({ history, span, policy, unit, countsLines, isOnlyBeyond }, points) {
    const isLow = isFloor(policy.condition);
    const values = points.filter((point) => point !== null);
    const extreme = formatValue(isLow ? Math.min(...values) : Math.max(...values), unit);
    const detail = history.series.length
      ? `The ${isLow ? 'lowest' : 'highest'} value was ${extreme}.`
      : `No line matches${countsLines && !isLow ? '' : ', unless one arrived after the last evaluation'}.`;
    const title = history.warning
      ? `No firing was found in ${spanName(span)}.`
      : `Would not have fired in ${spanName(span)}.`;
    const longer = span < LONG_SPAN && button('offer', () => this.offers.setSpan(LONG_SPAN), 'Test 7 days');
    return [
      h('b', '', title),
      ' ',
      !isOnlyBeyond && (values.length > 0 || !history.series.length) && detail,
      ' ',
      longer,
    ];
  }

  /**
   * @param {Trial} trial
   * @param {(number | null)[]} points
   * @param {Firing[]} firings
   */
  #drawGraph({ history, policy: { condition }, unit }, points, firings) {
    const values = [condition?.limit ?? 0, ...points.filter((point) => point !== null)];
    const marks = axisMarks(Math.min(...values), Math.max(...values), unit, 4);
    const lowest = marks[0].value;
    const highest = marks[marks.length - 1].value;
    const y = (/** @type {number} */ value) => (highest - value) / (highest - lowest);
    const grid = marks.flatMap(({ value, text }) => [
      svg('line', { class: value === 0 && 'zero', x2: '100%', y1: percent(y(value)), y2: percent(y(value)) }),
      svg('text', { x: -6, y: percent(y(value)), dy: 4 }, text),
    ]);

    const { first, last } = history;
    const x = (/** @type {number} */ time) => (time - first) / Math.max(1, last - first);
    const ticks = timeTicks({ start: first, size: last - first, counts: [[]] }).filter(({ at }) => at < 0.88);
    const labels = [...ticks, { at: 1, text: 'now' }].map(({ at, text }) =>
      svg('text', { class: at === 1 && 'at-end', x: percent(at), y: '100%', dy: '1.55em' }, text),
    );
    const bands = firings.slice(-MAX_MARKS).map(({ firedAt, resolvedAt = last }) => {
      const width = Math.max(0.007, x(resolvedAt) - x(firedAt));
      return svg('rect', {
        class: 'fired',
        x: percent(Math.min(x(firedAt), 1 - width)),
        y: -10,
        width: percent(width),
        height: 5,
      });
    });

    const picture = svg(
      'svg',
      { role: 'img', 'aria-label': `The values since ${moment(first, now(), 5)}, with the threshold` },
      svg('g', { class: 'grid' }, ...grid),
      svg('g', { class: 'times' }, ...labels),
      ...curveWithLimit({ points, condition, isColoured: true, isIncomplete: history.warning !== '' }, y),
      ...bands,
    );
    fill(this.#graph, h('div', '', picture)).hidden = false;
  }
}

/**
 * A firing, which leads to its lines in another tab, so that the dialog stays.
 * @param {Trial} trial
 * @param {Firing} firing
 */
function firingRow({ measured, window, unit, policy }, { labels, activeAt, firedAt, resolvedAt, worst }) {
  const value = linesBehind(measured, labels);
  const offset = leavesOf(measured)[0]?.offset ?? 0;
  const range = { from: activeAt - offset - window, to: resolvedAt && resolvedAt - offset };
  const href =
    value && hrefOf({ terms: [{ kind: 'logql', value, not: false }], view: undefined, searched: [], ...range });
  const cells = [
    h('span', '', moment(firedAt, now(), 5)),
    h('span', '', resolvedAt === undefined ? 'until now' : duration(resolvedAt - firedAt)),
    h('span', 'mono', Object.values(labels).join(', ')),
    h('span', '', `${isFloor(policy.condition) ? 'down' : 'up'} to ${formatValue(worst, unit)}`),
  ];
  return h('li', '', h('a', href ? { href, target: '_blank', title: 'Show its lines in a new tab' } : '', ...cells));
}
