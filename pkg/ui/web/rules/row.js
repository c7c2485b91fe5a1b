// One rule of the list: its state, its words, its value and its curve.

import { now } from '../common/time.js';
import { formatExactly, formatValue } from '../explore/units.js';
import { button, closest, h, setText, update } from '../page/dom.js';
import { counted, moment } from '../page/format.js';
import { sinceOf } from '../page/rule-states.js';
import { redraw } from '../sessions/parts.js';
import { numberOf } from './backtest.js';
import { causeOf } from './cause.js';
import { RuleDetails } from './details.js';
import { describe, isFloor } from './expression.js';
import { Spark } from './sparks.js';

/** @import { Group, Rule, Verdict } from '../page/rule-states.js' */
/** @import { RuleList } from './list.js' */

/** @typedef {{ key: string, group: Group, rule: Rule, verdict: Verdict }} Entry */

const TITLES = { firing: 'Firing', pending: 'Pending', failing: 'Failing', unknown: 'Unknown', calm: 'OK' };

export class RuleRow {
  #verdict = h('b');
  #since = h('span', 'quiet');
  #toggle = button({ 'aria-expanded': 'false', 'data-stop': true }, () => this.setOpen(!this.#details));
  #notes = h('span', 'quiet');
  #cause = h('p', 'cause');
  #words = h('p', 'words quiet');
  #value = h('b');
  #limit = h('span', 'quiet');
  /** @type {RuleDetails | undefined} */
  #details;

  /**
   * @param {RuleList} list
   * @param {Entry} entry
   */
  constructor(list, entry) {
    /** @type {RuleList} */
    this.list = list;
    this.entry = entry;
    /** @type {Spark} */
    this.spark = new Spark(entry.rule, () => this.#drawValue());
    const header = h(
      'header',
      '',
      h('p', 'state', this.#verdict, ' ', this.#since),
      h('div', '', h('h2', '', this.#toggle), ' ', this.#notes, this.#cause, this.#words),
      h('p', 'now', this.#value, ' ', this.#limit),
      this.spark.element,
    );
    header.addEventListener('click', (event) => {
      if (!closest(event, 'button, a') && getSelection()?.type !== 'Range') this.#toggle.click();
    });
    this.element = h('li', '', header);
  }

  get rule() {
    return this.entry.rule;
  }

  get group() {
    return this.entry.group;
  }

  /** @param {boolean} isOpen */
  setOpen(isOpen) {
    this.list.noteOpen(this.entry, isOpen);
    this.draw(this.entry, isOpen);
  }

  /**
   * @param {Entry} entry
   * @param {boolean} isOpen
   */
  draw(entry, isOpen) {
    const { rule, verdict } = entry;
    if (verdict !== this.entry.verdict && this.spark.dueAt < Infinity) this.spark.dueAt = 0;
    if (rule.lastEvaluation !== this.rule.lastEvaluation && !rule.alerts?.length) this.spark.isOutdated = true;
    this.entry = entry;

    const since = verdict === 'firing' || verdict === 'pending' ? sinceOf(rule, verdict) : Infinity;
    update(this.element, { class: `rule ${verdict}${isOpen ? ' open' : ''}` });
    update(this.#verdict, { class: `verdict ${verdict}` });
    setText(this.#verdict, verdict === 'calm' && rule.type === 'recording' ? 'Recording' : TITLES[verdict]);
    setText(this.#since, since < Infinity ? `since ${moment(since)}` : '');
    setText(this.#toggle, rule.name);
    update(this.#toggle, { 'aria-expanded': String(isOpen) });

    const { alerts = [], mutedUntil, lateLines } = rule;
    const notes = [
      alerts.length > 1 && counted(alerts.length, 'alert'),
      mutedUntil && `muted until ${moment(Date.parse(mutedUntil), now(), 5)}`,
      lateLines && counted(lateLines, 'late line'),
    ];
    const { words, query } = describe(rule);
    setText(this.#notes, notes.filter(Boolean).join(', '));
    setText(this.#cause, causeOf(entry, this.list.isStale));
    redraw(this.#words, words, ' ', h('code', '', query.replace(/\s*\n\s*/g, ' ')));
    this.#drawValue();

    if (!isOpen) this.#details?.element.remove();
    this.#details = isOpen ? (this.#details ?? new RuleDetails(this)) : undefined;
    this.#details?.draw();
    if (this.#details && !this.#details.element.parentNode) this.element.append(this.#details.element);
    return this.element;
  }

  /** The worst value of its alerts, or else the present value of its query. */
  #drawValue() {
    const { rule, verdict } = this.entry;
    const { condition, meaning, latest } = this.spark;
    const values = (rule.alerts ?? []).map((alert) => numberOf(alert.value));
    const worse = isFloor(condition) ? Math.min : Math.max;
    const value = values.length ? values.reduce((a, b) => worse(a, b)) : latest;
    const text = value === null ? '' : formatValue(value, meaning.unit);
    setText(this.#value, verdict === 'unknown' ? '?' : verdict === 'failing' ? '–' : text);

    const limit = condition && formatExactly(condition.limit, meaning.unit);
    setText(this.#limit, limit ? `${isFloor(condition) ? 'lower threshold' : 'threshold'} ${limit}` : '');
  }
}
