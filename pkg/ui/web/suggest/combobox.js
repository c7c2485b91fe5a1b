// The list of suggestions below a field. The focus stays in the field.
//
// Invariant: a key acts only on a list that was made for the present text. Until that has come,
// no option is chosen.

import { hasStrayOr, isLogql, startsLikeMetricQuery } from '../common/filter.js';
import { closest, fill, h, icon, setText, update } from '../page/dom.js';
import { counted } from '../page/format.js';
import { Catalog, sourceOf } from './catalog.js';
import { filterLists } from './filter-lists.js';
import { logqlLists } from './logql-lists.js';
import { namedViews, RECENT, viewLists } from './view-lists.js';

/** @import { QueryField } from '../page/query-field.js' */
/** @import { Source } from './catalog.js' */
/** @import { Edit, Group, List, Option, Question } from './list.js' */

/**
 * @typedef {object} Row
 * @property {Option} option
 * @property {Group} group
 * @property {HTMLElement} element
 * @property {HTMLElement} count
 * @property {string} key
 */

const MAX_TEXT_LENGTH = 4000;
/** Each group of a list in a dialog has at most so many options, because it does not scroll. */
const MAX_ROWS_IN_DIALOG = 6;
const PARALLEL_COUNTS = 2;
const EDITING_KEYS = [
  ['Enter', 'change'],
  ['Esc', 'cancel'],
];
/** The list of an earlier text stays at most so long. */
const STALE_TIME = 600;

let lastId = 0;

export class Combobox {
  #field;
  #id = `suggestions-${++lastId}`;
  #problem = h('p', { class: 'why', role: 'alert' });
  #options = h('div', { id: this.#id, role: 'listbox', 'aria-label': 'Suggestions' });
  #note = h('p', 'hint');
  #keys = h('div', 'hints');
  #element = h('div', { class: 'suggest', hidden: true }, this.#problem, this.#options, this.#note, this.#keys);
  #announcement = h('span', { class: 'unseen', 'aria-live': 'polite' });
  /** @type {Source | null} */
  #source = null;
  #asking = new AbortController();
  /** @type {Row[]} */
  #rows = [];
  /** @type {Row | undefined} */
  #chosen;
  /** The list is that of the present text. */
  #isCurrent = false;
  /** @type {List} */
  #list = { groups: [] };
  /** The user has chosen an option, so a better list keeps it. */
  #hasMoved = false;
  /** The step of an arrow key that came before its list. */
  #pendingStep = 0;

  /** @param {QueryField} field */
  constructor(field) {
    const { input, parent, screen } = field;
    this.#field = field;
    this.isInDialog = input instanceof HTMLTextAreaElement;
    update(input, { 'aria-autocomplete': 'list', 'aria-controls': this.#id });
    if (!input.isConnected) return;
    parent.append(this.#element, this.#announcement);

    input.addEventListener('input', () => this.#ask());
    input.addEventListener('refused', () => this.#ask(true));
    input.addEventListener('keydown', (event) => this.#onKey(/** @type {KeyboardEvent} */ (event)), { capture: true });
    // In a dialog the list would move the buttons while one is pressed.
    if (!this.isInDialog) {
      input.addEventListener('focus', () => this.#opensAtOnce && this.#ask());
      input.addEventListener('click', () => this.#element.hidden && this.#ask());
      input.addEventListener('blur', () => this.#leave());
    }
    // The list of a chip goes with its field.
    if (field.edits) input.addEventListener('removed', () => this.#remove());
    input.closest('dialog')?.addEventListener('close', () => this.#leave());
    screen.signal.addEventListener('abort', () => this.#leave());
    this.#element.addEventListener('mousedown', (event) => event.preventDefault());
    this.#element.addEventListener('click', (event) => this.#onClick(event));

    const isTyped = input.value !== input.defaultValue;
    if (document.activeElement === input && (isTyped || this.#opensAtOnce)) this.#ask();
  }

  get #hasViews() {
    return !this.isInDialog && !this.#field.edits && !this.#field.screen.route.embed;
  }

  get #opensAtOnce() {
    return !this.isInDialog && (this.#field.edits || !this.#field.input.value);
  }

  /** @param {string} text */
  #isLogql(text) {
    return this.isInDialog || isLogql(text) || startsLikeMetricQuery(text);
  }

  /** @param {Question} question */
  #listsFor(question) {
    const { text } = question;
    if (this.#isLogql(text)) return logqlLists(question);
    return text.trim() || !this.#hasViews ? filterLists(question) : viewLists(question);
  }

  async #ask(isRefused = false) {
    const { input, screen, range } = this.#field;
    const text = input.value;
    if (text.length > MAX_TEXT_LENGTH) return this.#close();
    this.#cancel();
    const { signal } = this.#asking;
    this.#source ??= sourceOf(screen.api, range);
    const catalog = new Catalog(this.#source, signal);
    const question = { text, caret: input.selectionEnd ?? text.length, field: this.#field, catalog, isRefused };
    update(this.#options, { 'aria-busy': 'true' });

    try {
      const lists = this.#listsFor(question);
      const slow = setTimeout(() => signal.aborted || this.#isCurrent || this.#hide(), STALE_TIME);
      for await (const list of lists) {
        if (signal.aborted) return;
        const saved = this.#hasViews ? [namedViews(screen.api, text)] : [];
        this.#draw({ ...list, groups: [...list.groups, ...saved] });
        this.#count(signal);
      }
      clearTimeout(slow);
    } catch {
      // The screen reports a server that fails, and the field works without suggestions.
      if (!signal.aborted && !this.#isCurrent) this.#hide();
    }
    if (!signal.aborted) update(this.#options, { 'aria-busy': false });
  }

  #cancel() {
    this.#asking.abort();
    this.#asking = new AbortController();
    this.#isCurrent = false;
    this.#hasMoved = false;
    this.#pendingStep = 0;
    this.#choose(undefined);
  }

  #hide() {
    this.#rows = [];
    this.#element.hidden = true;
    fill(this.#options);
    fill(this.#announcement);
    if (!this.isInDialog) update(this.#field.input, { 'aria-expanded': 'false' });
  }

  #close() {
    this.#cancel();
    this.#hide();
  }

  /** The next visit to the field counts anew. */
  #leave() {
    this.#close();
    this.#source = null;
  }

  #remove() {
    this.#leave();
    this.#element.remove();
    this.#announcement.remove();
  }

  /**
   * @param {Group} group
   * @param {Option} option
   * @returns {Row}
   */
  #rowOf(group, option) {
    const count = h('span', 'count', typeof option.count === 'string' && option.count);
    const element = h(
      'div',
      { role: 'option', 'aria-selected': 'false' },
      ...option.label.map((part) => (typeof part === 'string' ? h('span', '', part) : part)),
      option.note && h('span', 'quiet', option.note),
      count,
      option.forget && h('span', { class: 'step forget', title: 'Remove', 'aria-hidden': 'true' }, icon('close')),
    );
    return { option, group, element, count, key: option.edit?.text ?? `${group.title} ${element.textContent}` };
  }

  /** @param {List} list */
  #draw(list) {
    const { groups, problem = '', note } = list;
    const keys = this.#field.edits ? EDITING_KEYS : (list.keys ?? []);
    const limit = this.isInDialog ? MAX_ROWS_IN_DIALOG : Infinity;
    const filled = groups.filter((group) => group.options.length);
    const kept = this.#hasMoved && this.#chosen?.key;
    this.#isCurrent = true;
    this.#list = list;
    this.#choose(undefined);
    if (!filled.length && !problem && !note) return this.#hide();

    this.#rows = filled.flatMap((group) => group.options.slice(0, limit).map((option) => this.#rowOf(group, option)));
    for (const [at, { element }] of this.#rows.entries()) element.id = `${this.#id}-${at}`;
    const sections = filled.map((group) => {
      const { title, unit } = group;
      const heading = title && h('div', { class: 'group-name', 'aria-hidden': 'true' }, h('span', '', title), unit);
      const rows = this.#rows.filter((row) => row.group === group).map((row) => row.element);
      return h('div', { role: 'group', 'aria-label': unit ? `${title}, ${unit}` : title }, heading, ...rows);
    });
    fill(this.#options, ...sections);
    this.#options.hidden = !sections.length;
    setText(this.#problem, problem);
    this.#problem.hidden = !problem;
    this.#drawNote();
    fill(this.#keys, ...keys.map(([key, action]) => h('span', '', h('kbd', '', key), ` ${action}`)));
    setText(this.#announcement, this.#rows.length ? counted(this.#rows.length, 'suggestion') : (note ?? ''));
    this.#show();

    this.#choose(this.#rows.find((row) => (kept ? row.key === kept : row.option.isChosen)));
    if (this.#pendingStep && this.#rows.length) this.#move(this.#pendingStep);
  }

  #drawNote() {
    const [warning] = this.#source?.warnings ?? [];
    fill(this.#note, this.#list.note, warning && ` Lines may be missing from the counts: ${warning}`);
  }

  #show() {
    const { input, parent } = this.#field;
    this.#element.hidden = false;
    if (this.isInDialog) return;
    update(input, { 'aria-expanded': String(this.#rows.length > 0) });
    const room = parent.clientWidth - this.#element.offsetWidth;
    const left = (input.closest('.query') ?? input).getBoundingClientRect().left - parent.getBoundingClientRect().left;
    const caret = input.getBoundingClientRect().left - parent.getBoundingClientRect().left;
    // A list begins with its field, unless chips have moved the text far from there.
    const wanted = caret - left > this.#element.offsetWidth / 2 ? caret : left;
    this.#element.style.left = `${Math.max(0, Math.min(wanted, room - Math.min(left, room / 2)))}px`;
  }

  /**
   * Asks for the missing counts, a few at a time and from the top.
   * @param {AbortSignal} signal
   */
  #count(signal) {
    const waiting = [...this.#rows];
    const work = async () => {
      for (let row = waiting.shift(); row?.element.isConnected && !signal.aborted; row = waiting.shift()) {
        const { count } = row.option;
        if (typeof count !== 'function') continue;
        setText(row.count, await count().catch(() => ''));
        if (!signal.aborted) this.#drawNote();
      }
    };
    for (let worker = 0; worker < PARALLEL_COUNTS; worker++) work();
  }

  /** @param {Row | undefined} row */
  #choose(row) {
    if (this.#chosen) update(this.#chosen.element, { 'aria-selected': 'false' });
    this.#chosen = row;
    update(this.#field.input, { 'aria-activedescendant': row?.element.id });
    if (!row) return;
    update(row.element, { 'aria-selected': 'true' });
    const isFirst = row === this.#rows[0];
    (isFirst ? (row.element.parentElement?.firstElementChild ?? row.element) : row.element).scrollIntoView({
      block: 'nearest',
    });
  }

  /**
   * Past either end, no option is chosen, so that Enter takes the text as it is.
   * @param {number} step
   */
  #move(step) {
    const rows = this.#rows;
    // As in a shell, the way up begins with what was asked last.
    const first = step > 0 ? rows[0] : (rows.find((row) => row.group.title === RECENT) ?? rows.at(-1));
    this.#pendingStep = 0;
    this.#hasMoved = true;
    this.#choose(this.#chosen ? rows[rows.indexOf(this.#chosen) + step] : first);
  }

  /** @param {Edit} edit */
  #write({ text, caret }) {
    const { input } = this.#field;
    input.focus();
    input.value = text;
    input.setSelectionRange(caret, caret);
    input.dispatchEvent(new Event('input'));
  }

  /** @param {Option} option */
  #take({ edit, submits, run }) {
    if (edit) this.#write(edit);
    if (edit && !submits) return;
    this.#close();
    (run ?? this.#field.submit)();
  }

  /** @param {Option} option */
  #forget(option) {
    option.forget?.();
    this.#ask();
  }

  /** @param {MouseEvent} event */
  #onClick(event) {
    const element = closest(event, '[role=option]');
    const option = this.#rows.find((row) => row.element === element)?.option;
    if (option && closest(event, '.forget')) this.#forget(option);
    else if (option) this.#take(option);
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    if (event.isComposing || !this.#handle(event)) return;
    event.preventDefault();
    event.stopImmediatePropagation();
  }

  /**
   * Returns false if the field takes its text as it is. Shift-Enter passes no option.
   * @param {Option | undefined} option
   */
  #enter(option) {
    if (option?.edit || option?.run) {
      this.#take(option);
      return true;
    }
    // Such an OR would be searched for as a word.
    const text = this.#field.input.value;
    const isWrong = this.#isCurrent ? Boolean(this.#list.problem) : !this.#isLogql(text) && hasStrayOr(text);
    if (!isWrong) this.#close();
    else if (!this.#isCurrent) this.#ask();
    return isWrong;
  }

  /**
   * Returns false for a key that is the field's own.
   * @param {KeyboardEvent} event
   */
  #handle({ key, shiftKey, ctrlKey, metaKey }) {
    const { input, edits } = this.#field;
    const isOpen = !this.#element.hidden;
    const option = this.#chosen?.option;
    const step = { ArrowDown: 1, ArrowUp: -1 }[key];

    if (key === ' ' && ctrlKey) {
      this.#ask();
      return true;
    }
    if (ctrlKey || metaKey) return false;
    if (step && !shiftKey && (isOpen || !this.isInDialog)) {
      if (!isOpen) this.#ask();
      if (this.#isCurrent) this.#move(step);
      else this.#pendingStep = step;
      return true;
    }
    if (key === 'Escape') {
      this.#close();
      return isOpen && !edits && (input.value !== '' || this.isInDialog);
    }
    if (key === 'Enter') return this.#enter(shiftKey ? undefined : option);
    if (key === 'Delete' && option?.forget && !input.value) {
      this.#forget(option);
      return true;
    }
    if (key === 'Tab' && !shiftKey && this.#isCurrent && (input.value || this.#hasMoved)) {
      const first = this.#rows.find((row) => row.option.edit && !row.option.isGuess)?.option;
      const edit = (this.#hasMoved ? option : (first ?? option))?.edit;
      if (!edit || edit.text === input.value) return false;
      this.#write(edit);
      return true;
    }
    if (/^(ArrowLeft|ArrowRight|Home|End)$/.test(key)) this.#close();
    return false;
  }
}
