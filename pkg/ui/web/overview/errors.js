// The top of the overview: how many errors, since when, what they say, and the mix of levels.

import { fieldTerm, minimumLevel } from '../common/filter.js';
import { ERROR, LEVEL_TITLES, LEVELS, rankOf } from '../common/levels.js';
import { present, textOf } from '../common/runs.js';
import { groupLines, NO_SHAPES, shapeTerm, shapeTitle } from '../common/shapes.js';
import { errorsOf, sum } from '../common/steps.js';
import { toMs } from '../common/time.js';
import { Axis, Bars, levelTotals, timeTicks } from '../page/chart.js';
import { button, fill, h, setText, svg, update } from '../page/dom.js';
import { counted, moment, number } from '../page/format.js';
import { MAX_SOURCE_LENGTH, shorten, sourceStyle } from '../page/line-view.js';
import { go, hrefOf } from '../page/route.js';

/** @import { Line } from '../common/line.js' */
/** @import { Chart } from '../common/steps.js' */
/** @import { ErrorSample } from './survey.js' */

const TOP_SHAPES = 5;
const FATAL_SHAPES = 2;

export class Errors {
  #heading = h('h1', '', 'Counting …');
  #since = h('p');
  #bars = new Bars();
  #axis = new Axis();
  #caption = h('h2', '', 'What they say');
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
    h('div', 'trend', this.#heading, this.#since, this.#bars.element, this.#axis.element),
    this.#shapes,
  );

  /**
   * Returns the number of errors.
   * @param {Chart} chart
   */
  drawCounts({ counts }) {
    const errors = sum(counts.map(errorsOf));
    setText(this.#heading, errors ? counted(errors, 'error') : 'No errors');
    this.#bars.frame(counts.length, 64, 63);
    this.#bars.stack(counts, [ERROR, 0], 63, -62);
    this.#shapes.hidden = !errors;
    this.element.classList.toggle('none', !errors);
    return errors;
  }

  /**
   * @param {Chart} chart
   * @param {Line | undefined} first of the rise
   * @param {Line | undefined} last
   * @param {string} label
   */
  drawRise(chart, first, last, label) {
    const at = first ? (toMs(first.ts) - chart.start) / (chart.size * chart.counts.length) : 2;
    const ticks = timeTicks(chart).filter((tick) => Math.abs(tick.at - at) > (at > 0.9 ? 0.3 : 0.16));
    this.#axis.draw(first ? [...ticks, { at, text: moment(toMs(first.ts)), style: 'since' }] : ticks);
    const line = first ?? last;
    if (this.#since.matches(':focus-within')) return;
    if (!line) return void fill(this.#since, 'in this range');
    const name = line.stream.labels[label];
    const link = name && h('a', { href: hrefOf({ terms: [fieldTerm(label, [name])], line: line.ts }) }, name);
    fill(
      this.#since,
      first ? 'a rise since ' : 'the last at ',
      h('b', '', moment(toMs(line.ts))),
      link && (first ? ', first in ' : ', in '),
      link,
    );
  }

  /**
   * Lists the newest errors by shape. Without shapes, it lists the newest error of each service.
   * @param {ErrorSample} sample
   * @param {boolean} isSample
   * @param {string} label
   */
  drawGroups({ lines, hasShapes }, isSample, label) {
    if (this.#list.matches(':focus-within')) return;
    const subject = isSample ? `the newest ${number(lines.length)}` : 'they';
    setText(this.#caption, hasShapes ? `What ${subject} say` : `Where ${subject} are`);
    let width = 0;
    const groups = groupLines(lines, (line) => (hasShapes ? line.text : (line.stream.labels[label] ?? '')));
    /** @param {Line[]} group */
    const isFatal = (group) => hasShapes && rankOf(group[0].level) < ERROR;
    // Fatal lines are rare and matter most, so they are listed whatever their number.
    const listed = [
      ...new Set([...groups.filter(([, group]) => isFatal(group)).slice(0, FATAL_SHAPES), ...groups]),
    ].slice(0, TOP_SHAPES);
    const others = lines.length - sum(listed.map(([, group]) => group.length));
    const notes = [others > 0 && `and ${counted(others, 'other error')}`, !hasShapes && NO_SHAPES];
    setText(this.#others, notes.filter(Boolean).join('. '));
    const items = listed
      .sort((a, b) => b[1].length - a[1].length)
      .map(([key, group]) => {
        const [name, ...more] = new Set(group.map((line) => line.stream.labels[label] ?? ''));
        const source = shorten(name, MAX_SOURCE_LENGTH) + (more.length ? ` +${more.length}` : '');
        width = Math.max(width, source.length);
        const href = hrefOf({
          terms: [minimumLevel(ERROR), hasShapes ? shapeTerm(key, false) : fieldTerm(label, [key])],
        });
        const title = hasShapes
          ? shapeTitle(key)
          : `newest: ${textOf(present(group.slice(-1), { layout: true, maxLines: 1, maxLength: 200 }).runs)}`;
        return h(
          'li',
          '',
          h(
            'a',
            { href },
            h('b', '', number(group.length)),
            h('i', sourceStyle(name), source),
            h('span', isFatal(group) ? 'fatal' : '', isFatal(group) && h('b', 'level', 'FATAL'), title),
          ),
        );
      });
    fill(this.#list, ...items).style.setProperty('--source', `${width}ch`);
    this.#list.style.setProperty('--count', `${number(lines.length).length}ch`);
  }
}

export class LevelMix {
  #counts = LEVELS.map(() => h('b'));
  #parts = LEVELS.map((level) => svg('rect', { class: level, height: '100%' }));
  #total = h('p');
  element = h(
    'section',
    { class: 'mix', 'aria-label': 'Level mix' },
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
