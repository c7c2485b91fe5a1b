// The chips of the query field. A click on one edits its filter in its place.

import { filterOf, writeFilter } from '../common/filter.js';
import { button, h, iconButton, textInput } from '../page/dom.js';
import { chipsOf } from './chips.js';

/** @import { Term } from '../common/filter.js' */

/**
 * @typedef {object} ChipHost
 * @property {(terms: Term[]) => void} remove gets the terms that remain
 * @property {(input: HTMLInputElement, termsOf: (text: string) => Term[]) => unknown} submit
 * @property {(input: HTMLInputElement, others: Term[], submit: () => unknown) => void} suggest
 * @property {() => void} onChange the edited text has changed, or the edit has ended
 */

const MIN_EDITOR_LETTERS = 12;

export class ChipList {
  #terms;
  #host;
  #chips;
  /** @type {HTMLElement | undefined} */
  #editor;

  /**
   * @param {Term[]} terms
   * @param {ChipHost} host
   */
  constructor(terms, host) {
    this.#terms = terms;
    this.#host = host;
    this.#chips = chipsOf(terms).map(({ title, term, rest }) => {
      const opener = button({ class: 'edit', 'aria-label': `Edit ${title}` }, () => this.#edit(term), title);
      const remove = iconButton('', 'close', `Remove ${title}`, () => host.remove(rest));
      return { term, opener, element: h('li', { class: 'chip', title }, opener, remove) };
    });
    this.element = h('ul', { class: 'chips', 'aria-label': 'Filters' }, ...this.#chips.map((chip) => chip.element));
  }

  editLast() {
    const last = this.#terms.at(-1);
    if (last) this.#edit(last);
  }

  endEdit() {
    if (!this.#editor) return;
    const editor = this.#editor;
    this.#editor = undefined;
    editor.querySelector('input')?.dispatchEvent(new Event('removed'));
    editor.remove();
    for (const { element } of this.#chips) element.hidden = false;
    this.#host.onChange();
  }

  /** @param {Term} term */
  #edit(term) {
    this.endEdit();
    const own = this.#chips.filter((chip) => chip.term === term);
    const at = this.#terms.indexOf(term);
    const input = textInput({ value: writeFilter([term]), 'aria-label': 'Edit the filter', enterkeyhint: 'search' });
    const cancel = () => {
      this.endEdit();
      own[0].opener.focus();
    };
    /** @param {string} text */
    const termsOf = (text) => {
      const added = filterOf(text);
      // A query that takes the place of a filter selects its lines alone.
      return added[0]?.kind === 'logql' && term.kind !== 'logql' ? added : this.#terms.toSpliced(at, 1, ...added);
    };
    const submit = () => (input.value === input.defaultValue ? cancel() : this.#host.submit(input, termsOf));
    const resize = () => {
      input.style.width = `${Math.max(MIN_EDITOR_LETTERS, input.value.length + 1)}ch`;
      this.#host.onChange();
    };

    input.addEventListener('input', resize);
    input.addEventListener('keydown', (event) => {
      if (event.isComposing || (event.key !== 'Enter' && event.key !== 'Escape')) return;
      event.preventDefault();
      if (event.key === 'Enter') submit();
      else cancel();
    });
    this.#host.suggest(input, this.#terms.toSpliced(at, 1), submit);

    this.#editor = h('li', 'chip edited', input);
    own[0].element.before(this.#editor);
    for (const { element } of own) element.hidden = true;
    resize();
    input.focus();
    input.setSelectionRange(input.value.length, input.value.length);
  }
}
