// The fields of a filter, for starting a session and for changing it.

import { fill, h, textInput } from '../page/dom.js';
import { levelText, sourcesOf, THRESHOLDS } from './words.js';

/** @import { Filter } from './client.js' */

const MAX_SUGGESTIONS = 100;
/** The value of the option for levels that only the API can choose. */
const GIVEN = 'given';

let serial = 0;

export class FilterFields {
  #id = `sources-${serial++}`;
  level = h('select', { class: 'input', 'aria-label': 'Level' });
  source = textInput({ class: 'input', 'aria-label': 'Source', placeholder: 'All sources', list: this.#id });
  suggestions = h('datalist', { id: this.#id });
  pattern = textInput({ class: 'input', 'aria-label': 'Pattern', placeholder: 'Exact text' });
  #isRegex = h('input', { type: 'checkbox' });
  regex = h('label', 'tick', this.#isRegex, 'Regex');
  /** @type {Filter} */
  #given = {};
  /** @type {Set<string>} */
  #suggested = new Set();

  /** @param {Filter} filter */
  constructor(filter) {
    this.set(filter);
  }

  /** @param {Filter} filter */
  set(filter) {
    this.#given = filter;
    const name = typeof filter.level === 'string' ? filter.level.toLowerCase() : '';
    const chosen = THRESHOLDS.has(name) ? name : levelText(filter) && GIVEN;
    const options = [['', 'all levels'], ...THRESHOLDS, ...(chosen === GIVEN ? [[GIVEN, levelText(filter)]] : [])];
    fill(this.level, ...options.map(([value, text]) => h('option', { value }, text[0].toUpperCase() + text.slice(1))));
    this.level.value = chosen;
    this.source.value = sourcesOf(filter).join(', ');
    this.pattern.value = filter.regex || filter.pattern || '';
    this.#isRegex.checked = Boolean(filter.regex);
  }

  /** @returns {Filter} */
  get() {
    const level = this.level.value === GIVEN ? this.#given.level : this.level.value;
    const typed = this.source.value;
    // The name of a source may have a comma.
    const sources = this.#suggested.has(typed) ? [typed] : typed.split(',').flatMap((name) => name.trim() || []);
    const text = this.pattern.value;
    return {
      ...(level && { level }),
      ...(sources.length > 0 && { sources }),
      ...(text && (this.#isRegex.checked ? { regex: text } : { pattern: text })),
    };
  }

  /** @param {string} source */
  suggest(source) {
    if (!source || this.#suggested.has(source) || this.#suggested.size >= MAX_SUGGESTIONS) return;
    this.#suggested.add(source);
    this.suggestions.append(h('option', { value: source }));
  }
}
