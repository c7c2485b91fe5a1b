// The top of the overview: how many errors, since when, what they say, and the mix of levels.

import { conditionsTitle } from '../common/comparison.js';
import { ERROR, LEVEL_TITLES, LEVELS, rankOf } from '../common/levels.js';
import { present, textOf } from '../common/runs.js';
import { kindTerm, NO_SHAPES, shapeTitle } from '../common/shapes.js';
import { errorsOf, sum } from '../common/steps.js';
import { fieldTerm, minimumLevel } from '../common/terms.js';
import { toMs } from '../common/time.js';
import { Axis, Bars, levelTotals, timeTicks } from '../page/chart.js';
import { button, fill, h, setText, svg, update } from '../page/dom.js';
import { counted, duration, moment, number, rate, share } from '../page/format.js';
import { MAX_SOURCE_LENGTH, shorten, sourceStyle } from '../page/line-view.js';
import { precursorList } from '../page/precursors.js';
import { go, hrefOf } from '../page/route.js';
import { NEW_TITLE, newErrorsQuery } from './news.js';
import { silenceAfter, silenceNow } from './silence.js';

/** @import { MessageRow } from '../common/comparison.js' */
/** @import { Line } from '../common/line.js' */
/** @import { Chart } from '../common/steps.js' */
/** @import { DatedRise, Explanation } from './rises.js' */
/** @import { Silence } from './silence.js' */
/** @import { ErrorGroup, ErrorGroups, Group } from './survey.js' */

const TOP_SHAPES = 5;
const FATAL_SHAPES = 2;
const FAILING_SERVICES = 3;
/** A long title keeps 70 code points at each end. Its error and cause come last. */
const LONG_TITLE = /^(.{70}).{4,}(.{70})$/su;

/** @param {string} title */
const withoutMiddle = (title) => title.replace(LONG_TITLE, '$1 … $2');

/** @param {ErrorGroup} group */
const isFatal = (group) => rankOf(group.level) < ERROR;

/** @param {string[]} names */
function listOf(names) {
  const others = names.length - FAILING_SERVICES;
  const listed = others > 1 ? [...names.slice(0, FAILING_SERVICES), `${number(others)} more`] : names;
  return new Intl.ListFormat('en-GB').format(listed);
}

/**
 * @param {Silence} silence
 * @param {string} label
 */
function silenceText({ since, names }, label) {
  const senders = listOf(names.map((name) => name || `streams without ${label}`));
  return `${senders && `from ${senders} `}since about ${moment(since)}`;
}

/**
 * New kinds come first. Fatal lines are rare and matter most, so they are listed whatever their
 * number, and nothing displaces the largest kind.
 * @param {ErrorGroup[]} groups the largest first
 */
export function chooseListed(groups) {
  const fresh = groups.filter((group) => group.isNew);
  const wanted = [...groups.slice(0, 1), ...groups.filter(isFatal).slice(0, FATAL_SHAPES), ...fresh, ...groups];
  const listed = [...new Set(wanted)].slice(0, TOP_SHAPES);
  return [...new Set([...fresh, ...groups])].filter((group) => listed.includes(group));
}

export class Errors {
  #heading = h('h1', '', 'Counting …');
  tell = h('button', 'button edged', 'Alert on new errors');
  /** The words for a lack of errors, which rejected lines make less certain. */
  none = 'No errors';
  #since = h('p', 'since');
  #explanation = h('p', { class: 'explanation', hidden: true });
  #precursors = h('div');
  #failing = h('p', { class: 'failing-now', hidden: true });
  /** The start of the rise that is explained. */
  #explained = 0;
  #bars = new Bars();
  #axis = new Axis();
  #scale = h('div', 'top-value');
  #caption = h('h2', '', 'Top errors');
  #list = h('ol');
  #others = h('p', 'hint');
  #shapes = h(
    'div',
    { class: 'shapes', hidden: true },
    h(
      'header',
      '',
      this.#caption,
      h('a', { class: 'button main', href: hrefOf({ terms: [minimumLevel(ERROR)] }) }, 'Open errors'),
    ),
    this.#list,
    this.#others,
  );
  element = h(
    'section',
    { class: 'errors', 'aria-label': 'Errors' },
    h(
      'div',
      'trend',
      h('header', '', this.#heading, this.tell),
      this.#since,
      this.#scale,
      this.#bars.element,
      this.#axis.element,
      this.#failing,
      this.#explanation,
      this.#precursors,
    ),
    this.#shapes,
  );

  /**
   * Returns the number of errors.
   * @param {Chart} chart
   */
  drawCounts({ counts, size }) {
    const errors = sum(counts.map(errorsOf));
    setText(this.#heading, errors ? counted(errors, 'error') : this.none);
    this.#bars.frame(counts.length, 64, 63);
    const peak = this.#bars.stack(counts, [ERROR, 0], 63, -62);
    setText(this.#scale, `${number(peak)} in ${duration(size)}`);
    this.#shapes.hidden = !errors;
    this.element.classList.toggle('none', !errors);
    return errors;
  }

  /**
   * Names the services that had errors within the last minute or so.
   * @param {Chart} chart
   * @param {Group[]} groups the worst first; none for a past range
   * @param {string} label
   */
  drawFailing(chart, groups, label) {
    if (this.#failing.matches(':focus-within')) return;
    const failing = groups.filter((group) => group.errorRate > 0);
    const named = failing
      .slice(0, FAILING_SERVICES)
      .flatMap(({ name, errorRate }, index) => [
        index > 0 && ', ',
        h(
          'a',
          { href: hrefOf({ terms: [fieldTerm(label, [name]), minimumLevel(ERROR)] }) },
          name || `without ${label}`,
        ),
        ` ${rate(errorRate)}/min`,
      ]);
    const others = failing.length - FAILING_SERVICES;
    this.#failing.hidden = !groups.some((group) => group.errors);
    const silence = silenceNow(chart, groups);
    if (failing.length) fill(this.#failing, 'Errors now: ', ...named, others > 0 && ` and ${number(others)} more`);
    else if (silence) fill(this.#failing, `No lines have arrived ${silenceText(silence, label)}`);
    else fill(this.#failing, `${this.none} now`);
  }

  /**
   * @param {{ chart: Chart, groups: Group[] }} counts
   * @param {DatedRise | undefined} rise
   * @param {Line | undefined} last
   * @param {string} label
   */
  drawRise({ chart, groups }, rise, last, label) {
    const at = rise ? (rise.from - chart.start) / (chart.size * chart.counts.length) : -1;
    const ticks = timeTicks(chart).filter((tick) => at < 0 || Math.abs(tick.at - at) > (at > 0.9 ? 0.3 : 0.16));
    this.#axis.draw(rise && at >= 0 ? [...ticks, { at, text: moment(rise.from), style: 'since' }] : ticks);
    if (rise?.from !== this.#explained) this.#explanation.hidden = true;
    if (this.#since.matches(':focus-within')) return;

    const line = rise?.first ?? last;
    if (!line) return void fill(this.#since, 'in this range');
    const names = rise?.origins ?? [line.stream.labels[label]].filter(Boolean);
    const isEarlier = toMs(line.ts) < chart.start;
    const place = { terms: [fieldTerm(label, names)], line: line.ts, ...(isEarlier && { from: rise?.range.from }) };
    const link = names.length > 0 && h('a', { href: hrefOf(place) }, listOf(names));
    const origin = link ? [link, names.length > 1 && ' together'] : [];
    const time = moment(toMs(line.ts));
    if (!rise) return void fill(this.#since, 'last seen at ', h('b', '', time), link && ', in ', link);
    if (rise.to === undefined && groups.some((group) => group.errorRate > 0)) {
      return void fill(this.#since, h('b', 'bad', `spike since ${time}`), link && ', first in ', ...origin);
    }

    const to = rise.to ?? toMs((last ?? line).ts) + 1;
    const silence = silenceAfter(chart, groups, { from: rise.from, to });
    const began = [link && '; it started in ', ...origin];
    if (silence) {
      fill(this.#since, `spike from ${time}, and `, h('b', 'bad', `no lines ${silenceText(silence, label)}`), ...began);
    } else if (rise.to === undefined) {
      fill(this.#since, `spike from ${time}, last error at `, h('b', '', moment(to - 1, rise.from)), ...began);
    } else {
      fill(this.#since, `spike from ${time} to about ${moment(to, rise.from)} `, h('b', '', 'is over'), ...began);
    }
  }

  /**
   * Without an explanation, the link to the comparison is still offered.
   * @param {DatedRise | undefined} rise
   * @param {Explanation | undefined} explanation
   */
  drawExplanation(rise, explanation) {
    if (!rise || this.#explanation.matches(':focus-within')) return;
    const { from, to, range, hasStopped } = rise;
    const bounds = hasStopped ? range : { from: range.from };
    const href = hrefOf({ terms: [], view: 'chart', ...bounds, compare: { from, to } });
    fill(
      this.#explanation,
      ...(explanation ? describe(explanation) : []),
      h('a', { href }, explanation ? 'Compare' : 'What changed during the spike'),
    );
    this.#explanation.hidden = false;
    this.#explained = from;
  }

  /** @param {MessageRow[]} rows */
  drawPrecursors(rows = []) {
    if (!this.#precursors.matches(':focus-within')) fill(this.#precursors, precursorList(rows));
  }

  /**
   * Lists errors by shape. Without shapes, it lists the newest error of each service.
   * @param {ErrorGroups} errors
   * @param {string} label
   */
  drawGroups({ groups, total, isSample, hasShapes, unlistedNew, cannotTellNew }, label) {
    if (this.#shapes.matches(':focus-within')) return;
    const subject = isSample ? ` (newest ${number(total)})` : '';
    setText(this.#caption, hasShapes ? `Top errors${subject}` : `Top error sources${subject}`);

    const listed = hasShapes ? chooseListed(groups) : groups.slice(0, TOP_SHAPES);
    const others = total - sum(listed.map((group) => group.lines));
    const othersText = others > 0 && `and ${counted(others, 'other error')}`;
    const patterns = hrefOf({ terms: [minimumLevel(ERROR)], view: 'patterns' });
    const newLines = hrefOf({ terms: [{ kind: 'logql', value: newErrorsQuery(label), not: false }] });
    const news = unlistedNew ? [', with ', h('a', { href: newLines }, counted(unlistedNew, 'new error group'))] : [];
    const doubt = cannotTellNew && `${othersText ? '. ' : ''}New error detection is unavailable.`;
    if (hasShapes) fill(this.#others, othersText && h('a', { href: patterns }, othersText), ...news, doubt);
    else fill(this.#others, othersText && `${othersText}. `, NO_SHAPES);

    let width = 0;
    const items = listed.map((group) => {
      const { key, lines, sources, first, newest } = group;
      const [name = '', ...more] = sources;
      const source = shorten(name, MAX_SOURCE_LENGTH) + (more.length ? ` +${more.length}` : '');
      width = Math.max(width, source.length);
      const href = hrefOf({
        terms: [minimumLevel(ERROR), hasShapes ? kindTerm({ ...group, shape: key }) : fieldTerm(label, [key])],
      });
      const title =
        hasShapes || !newest
          ? withoutMiddle(shapeTitle(key))
          : `newest: ${textOf(present([newest], { layout: true, maxLines: 1, maxLength: 200 }).runs)}`;
      const isMarked = hasShapes && isFatal(group);
      return h(
        'li',
        '',
        h(
          'a',
          { href },
          h('b', '', number(lines)),
          h('i', sourceStyle(name), source),
          h(
            'span',
            isMarked ? 'fatal' : '',
            group.isNew && h('b', { class: 'new', title: NEW_TITLE }, 'new'),
            isMarked && h('b', 'level', 'FATAL'),
            title,
          ),
          first !== undefined && h('time', { title: 'First seen in this range' }, `from ${moment(first)}`),
        ),
      );
    });
    fill(this.#list, ...items).style.setProperty('--source', `${width}ch`);
    this.#list.style.setProperty('--count', `${number(total).length}ch`);
  }
}

/** @param {Explanation} explanation */
function describe({ row, comparison: { range, baseline, sample } }) {
  const amount = (/** @type {number} */ part, /** @type {number} */ whole) => (part ? share(part, whole) : 'none');
  const title = 'shape' in row ? `“${shapeTitle(row.shape)}”` : conditionsTitle(row);
  return [
    'What changed: ',
    h('b', '', shorten(title, 80)),
    `, in ${amount(row.lines, range.lines)} of the lines during the spike and ${amount(row.baseline_lines, baseline.lines)} of the rest`,
    sample ? ' (sampled). ' : '. ',
  ];
}

export class LevelMix {
  #counts = LEVELS.map(() => h('b'));
  #parts = LEVELS.map((level) => svg('rect', { class: level, height: '100%' }));
  #total = h('p');
  element = h(
    'section',
    { class: 'mix', 'aria-label': 'Lines by level' },
    h(
      'div',
      'levels',
      ...LEVELS.map((level, rank) =>
        button(
          level,
          () => go({ terms: [{ kind: 'level', ranks: [rank] }] }),
          `${LEVEL_TITLES[rank]} `,
          this.#counts[rank],
        ),
      ),
    ),
    this.#total,
    svg('svg', { 'aria-hidden': 'true' }, ...this.#parts),
  );

  /** @param {Chart} chart */
  draw({ counts }) {
    const totals = levelTotals(counts);
    setText(this.#total, counted(sum(totals), 'line'));
    let x = 0;
    totals.forEach((count, rank) => {
      const width = count && Math.max(0.3, (count / sum(totals)) * 100);
      setText(this.#counts[rank], number(count));
      update(this.#parts[rank], { x: `${x}%`, width: `${width}%` });
      x += width;
    });
  }
}
