// The page's side of suggestions. Their code, `../suggest.js`, loads when a field gets the focus.

import { update } from './dom.js';
import { loadPart } from './parts.js';

/** @import { Term } from '../common/filter.js' */
/** @import { TimeRange } from '../common/range.js' */
/** @import { Screen } from '../main.js' */

/**
 * @typedef {object} QueryField
 * @property {HTMLInputElement | HTMLTextAreaElement} input a text area takes only LogQL
 * @property {HTMLElement} parent gets the list
 * @property {Screen} screen
 * @property {TimeRange} range
 * @property {Term[]} terms the other filters
 * @property {() => unknown} submit does what Enter does
 * @property {boolean} [finds] Enter finds plain text, and does not filter by it
 * @property {boolean} [edits] the text replaces a filter
 */

/** @returns {Promise<typeof import('../suggest.js')>} */
export const loadSuggestions = () => loadPart('suggest', { styles: true });

/**
 * Gives a field suggestions. Its owner dispatches `refused` on it when the server refuses its text,
 * and `removed` when it goes before its screen.
 * @param {QueryField} field
 */
export function suggestIn(field) {
  const { input } = field;
  // A text area may not have this role.
  if (input instanceof HTMLInputElement) update(input, { role: 'combobox', 'aria-expanded': 'false' });
  // The field also works without them, and the next key tries again.
  /** @returns {Promise<unknown>} */
  const load = () =>
    loadSuggestions().then(
      ({ attach }) => attach(field),
      () => input.addEventListener('input', load, { once: true }),
    );
  input.addEventListener('focus', load, { once: true });
}
