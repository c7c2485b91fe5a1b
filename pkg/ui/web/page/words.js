// Several typed words are a phrase. If no line has it, they mean what they mean in the commands.

import { addTerms, metricQueryOf, parseFilter, searchOf } from '../common/filter.js';
import { toLogql } from '../common/logql.js';
import { boundsOf } from '../common/range.js';
import { loadSchema } from '../common/schema.js';
import { SECOND, sleep } from '../common/time.js';

/** @import { Api } from '../common/api.js' */
/** @import { Term } from '../common/filter.js' */
/** @import { TimeRange } from '../common/range.js' */

/** After this time the phrase stays, and its empty result offers the words. */
const PATIENCE = 3 * SECOND;

/**
 * @param {Api} api
 * @param {TimeRange} range
 * @param {Term[]} terms
 */
async function hasLines(api, range, terms) {
  const { start, end } = boundsOf(range);
  const query = toLogql(terms, await loadSchema(api, start, end, terms));
  return (await api.lines({ query, start, end, limit: 1, direction: 'backward' })).lines.length > 0;
}

/**
 * The terms with a filter for each word of a text, if only that finds lines.
 * @param {Api} api
 * @param {TimeRange} range
 * @param {Term[]} terms
 * @param {string} typed
 */
export async function wordsInstead(api, range, terms, typed) {
  const text = typed.replace(/^\s*=/, '');
  const phrase = searchOf(text);
  const words = parseFilter(text);
  if (!phrase || words.length < 2 || metricQueryOf(terms)) return undefined;

  const withWords = addTerms(terms, words);
  const helps = hasLines(api, range, [...terms, phrase]).then((found) => !found && hasLines(api, range, withWords));
  return (await Promise.race([helps.catch(() => false), sleep(PATIENCE)])) ? withWords : undefined;
}
