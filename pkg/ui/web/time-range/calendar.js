// A month of days, from which one or several are picked. A day is its number since 1970.

import { DAY, now } from '../common/time.js';
import { button, fill, h, iconButton, setText, update } from '../page/dom.js';
import { dayOf, MONTHS } from '../page/format.js';

const WEEKDAYS = 'Monday Tuesday Wednesday Thursday Friday Saturday Sunday'.split(' ');
/** Every month has as many rows, so that the buttons below it stay in place. */
const WEEKS = 6;

/** @param {number} day */
const dateOf = (day) => new Date(day * DAY);

/** @param {number} day */
const weekdayOf = (day) => (dateOf(day).getUTCDay() + 6) % 7;

/** @param {number} day */
const monthName = (day) => `${MONTHS[dateOf(day).getUTCMonth()]} ${dateOf(day).getUTCFullYear()}`;

/**
 * The same day of another month, or the last one of a shorter month.
 * @param {number} day
 * @param {number} months
 */
function addMonths(day, months) {
  const date = dateOf(day);
  const year = date.getUTCFullYear();
  const month = date.getUTCMonth() + months;
  return Math.min(Date.UTC(year, month, date.getUTCDate()), Date.UTC(year, month + 1, 0)) / DAY;
}

export class Calendar {
  #today = dayOf(now());
  /** The day that Tab reaches. Its month is shown. */
  #cursor = this.#today;
  #first = this.#today;
  #last = this.#today;
  /**
   * The first of two picks.
   * @type {number | undefined}
   */
  #anchor;
  #onPick;
  #title = h('b', { 'aria-live': 'polite' });
  #days = h('tbody');
  #next = iconButton('button later', 'back', 'Next month', () => this.#moveTo(addMonths(this.#cursor, 1)));

  /** @param {(first: number, last: number) => void} onPick */
  constructor(onPick) {
    this.#onPick = onPick;
    const previous = iconButton('button', 'back', 'Previous month', () => this.#moveTo(addMonths(this.#cursor, -1)));
    const names = WEEKDAYS.map((name) => h('th', { scope: 'col', abbr: name }, name.slice(0, 2)));
    const label = 'Days. Pick one, or the first and the last';
    this.element = h(
      'div',
      'calendar',
      h('div', 'month', previous, this.#title, this.#next),
      h(
        'table',
        { role: 'grid', 'aria-label': label, 'aria-multiselectable': 'true' },
        h('thead', '', h('tr', '', ...names)),
        this.#days,
      ),
    );
    this.#days.addEventListener('keydown', (event) => this.#onKey(event));
  }

  /**
   * @param {number} first
   * @param {number} last
   */
  mark(first, last) {
    this.#first = first;
    this.#last = last;
    this.#moveTo(this.#cursor >= first && this.#cursor <= last ? this.#cursor : first);
  }

  /** @param {number} day */
  #pick(day) {
    const other = this.#anchor ?? day;
    this.#anchor = this.#anchor === undefined ? day : undefined;
    this.#cursor = day;
    this.#onPick(Math.min(other, day), Math.max(other, day));
  }

  /** @param {number} day */
  #moveTo(day) {
    const hasFocus = this.#days.contains(document.activeElement);
    this.#cursor = Math.max(0, Math.min(day, this.#today));
    const firstOfMonth = this.#cursor - dateOf(this.#cursor).getUTCDate() + 1;
    const monday = firstOfMonth - weekdayOf(firstOfMonth);
    const weeks = Array.from({ length: WEEKS }, (_, week) =>
      h('tr', '', ...WEEKDAYS.map((_, weekday) => this.#cell(monday + 7 * week + weekday))),
    );

    fill(this.#days, ...weeks);
    setText(this.#title, monthName(this.#cursor));
    update(this.#next, { 'aria-disabled': String(monthName(this.#cursor) === monthName(this.#today)) });
    if (hasFocus) /** @type {HTMLElement | null} */ (this.#days.querySelector('[tabindex="0"]'))?.focus();
  }

  /** @param {number} day */
  #cell(day) {
    if (monthName(day) !== monthName(this.#cursor)) return h('td');
    const number = String(dateOf(day).getUTCDate());
    const attributes = {
      'aria-label': `${number} ${monthName(day)}`,
      'aria-current': day === this.#today && 'date',
      tabindex: day === this.#cursor ? 0 : -1,
      disabled: day > this.#today,
    };
    const isMarked = day >= this.#first && day <= this.#last;
    return h(
      'td',
      { 'aria-selected': String(isMarked) },
      button(attributes, () => this.#pick(day), number),
    );
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const day = this.#cursor;
    const target = {
      ArrowLeft: day - 1,
      ArrowRight: day + 1,
      ArrowUp: day - 7,
      ArrowDown: day + 7,
      Home: day - weekdayOf(day),
      End: day - weekdayOf(day) + 6,
      PageUp: addMonths(day, -1),
      PageDown: addMonths(day, 1),
    }[event.key];
    if (target === undefined) return;
    event.preventDefault();
    this.#moveTo(target);
  }
}
