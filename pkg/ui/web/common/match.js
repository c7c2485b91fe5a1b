// Matching of a search in texts. The worker runs it for words, the matcher for regular expressions.

import { stripColours } from './fields.js';

/** @import { Span } from './runs.js' */

/** @typedef {{ pattern: RegExp, texts: string[], maxSpans: number }} MatchRequest */

/**
 * The matches in each text, or null if it has none. With `maxSpans` 0, texts are only tested.
 * @param {MatchRequest} request
 * @returns {(Span[] | null)[]}
 */
export function matchTexts({ pattern, texts, maxSpans }) {
  return texts.map((text) => {
    if (stripColours(text).search(pattern) < 0) return null;
    /** @type {Span[]} */
    const spans = [];
    for (const { 0: found, index } of maxSpans ? text.matchAll(pattern) : []) {
      if (found && spans.push([index, index + found.length]) === maxSpans) break;
    }
    return spans;
  });
}
