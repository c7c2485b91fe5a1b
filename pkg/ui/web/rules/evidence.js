// The newest lines behind an alert, and the ways to all of them.

import { selectorOf } from '../common/attribute-search.js';
import { SERVICE_LABELS } from '../common/logql.js';
import { present } from '../common/runs.js';
import { Sources } from '../common/sources.js';
import { HOUR, now, restAfter, SECOND, toMs, toTs } from '../common/time.js';
import { fill, h, setText, update } from '../page/dom.js';
import { clock, counted, moment } from '../page/format.js';
import { LineView, levelStyle, MAX_SOURCE_LENGTH } from '../page/line-view.js';
import { hrefOf, lastRange } from '../page/route.js';
import { settings } from '../page/settings.js';
import { reasonOf } from './client.js';

/** @import { Api } from '../common/api.js' */
/** @import { Term } from '../common/filter.js' */
/** @import { Line } from '../common/line.js' */
/** @import { Alert } from '../page/rule-states.js' */

const LINES = 5;
const MIN_REST = 4 * SECOND;

/**
 * @param {string} value
 * @returns {Term[]}
 */
export const logqlTerms = (value) => [{ kind: 'logql', value, not: false }];

/** @param {Alert} alert */
const startOf = ({ linesFrom, activeAt }) => Date.parse(linesFrom ?? activeAt);

/**
 * The address of the lines behind an alert. It follows those that still come.
 * @param {Alert} alert
 */
export const linesHref = (alert) =>
  hrefOf({ terms: logqlTerms(alert.linesQuery ?? ''), ...lastRange(undefined), from: startOf(alert) });

export class Evidence {
  #lines = h('ol', { class: 'log', 'aria-label': 'Latest lines that triggered the alert' });
  #note = h('p', 'hint');
  #drawn = '';
  #dueAt = 0;
  hasLines = false;
  element = h('div', 'evidence-lines', this.#lines, this.#note);
  all = h('a', 'button main', 'Show all lines');
  different = h('a', 'button edged optional', 'What changed');

  /**
   * @param {Api} api
   * @param {string} query
   */
  constructor(api, query) {
    this.api = api;
    this.query = query;
  }

  /**
   * Loads the lines and their number, if they are due.
   * @param {Alert} alert
   * @param {() => unknown} onLines
   */
  async refresh(alert, onLines) {
    const { api, query } = this;
    const from = startOf(alert);
    const since = HOUR * Math.ceil((2 * (now() - from)) / HOUR);
    const terms = logqlTerms(selectorOf(query));
    update(this.all, { href: linesHref(alert) });
    update(this.different, { href: hrefOf({ terms, view: 'chart', ...lastRange(since), compare: { from } }) });
    if (now() < this.#dueAt) return;

    const begin = now();
    const range = { start: toTs(from), end: toTs(begin + SECOND) };
    let warning = '';
    this.#dueAt = Infinity;
    try {
      const request = { query, ...range, limit: LINES, direction: /** @type {const} */ ('backward') };
      const { lines } = await api.lines(request, undefined, (text) => (warning ||= text));
      this.#draw(lines);
      const none = lines.length ? '' : `No matching lines since ${moment(from)}.`;
      setText(this.#note, warning ? `Lines may be missing: ${warning}` : none);
      onLines();

      const count = lines.length < LINES ? lines.length : await api.count(query, range.start, range.end);
      setText(this.all, count > 1 && !warning ? `Show all ${counted(count, 'line')}` : 'Show the lines');
    } catch (error) {
      setText(this.#note, `The lines could not be loaded. ${reasonOf(error)}`);
    }
    this.#dueAt = now() + Math.max(MIN_REST, restAfter(now() - begin));
  }

  /** @param {Line[]} lines */
  #draw(lines) {
    // The lines hold still while they are selected.
    const selection = getSelection();
    const drawn = JSON.stringify([settings.zone, ...lines.map((line) => [line.ts, line.text])]);
    if (drawn === this.#drawn || (selection?.type === 'Range' && selection.containsNode(this.#lines, true))) return;

    const sources = new Sources(SERVICE_LABELS);
    sources.notice(lines);
    const names = lines.map((line) => sources.nameOf(line));
    const rows = lines.map((line, index) => {
      const view = new LineView();
      const { runs } = present([line], { layout: settings.layout, maxLines: 1, maxLength: 300 });
      view.element.className = `line ${levelStyle(line.level)}`;
      setText(view.time, clock(toMs(line.ts), 12));
      view.draw({ level: line.level, source: names[index], runs });
      return view.element;
    });
    const width = Math.min(MAX_SOURCE_LENGTH, Math.max(0, ...names.map((name) => name.length)));
    this.#lines.style.setProperty('--source', `${width}ch`);
    fill(this.#lines, ...rows);
    this.#drawn = drawn;
    this.hasLines = lines.length > 0;
  }
}
