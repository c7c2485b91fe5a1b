// Filters as people read them: one chip for each part that can be removed.

import { writeTerm } from '../common/filter.js';
import { INFO, UNKNOWN } from '../common/levels.js';
import { SERVICE_NAME } from '../common/logql.js';
import { SHAPE, shapeTitle } from '../common/shapes.js';
import { labelTitle } from '../page/resources.js';

/** @import { Term } from '../common/filter.js' */

/** @type {Record<string, string>} */
const SIGNS = { '>=': '≥', '<=': '≤', '!=': '≠' };

/**
 * @param {number[]} ranks
 * @returns {string}
 */
function levelTitle(ranks) {
  if (`${ranks}` === `${UNKNOWN}`) return 'no level';
  const written = writeTerm({ kind: 'level', ranks });
  if (ranks.includes(INFO) && !ranks.includes(UNKNOWN) && ranks.length < UNKNOWN)
    return `${levelTitle([...ranks, UNKNOWN])}, not unknown`;
  return written.replace(/[>!]=|[=>]/, (op) => ` ${SIGNS[op] ?? op} `).replaceAll(',', ', ');
}

/** @param {Term} term */
export function termTitle(term) {
  if (term.kind === 'level') return levelTitle(term.ranks);
  if (term.kind === 'field' && term.name === SHAPE && /^!?=$/.test(term.op))
    return `${term.op === '=' ? '' : 'not '}like “${term.values.map(shapeTitle).join('”, “')}”`;
  if (term.kind === 'field') {
    const values = term.values.map((value) => value || 'none').join(', ');
    return term.name === SERVICE_NAME && term.op === '='
      ? values
      : `${labelTitle(term.name)} ${SIGNS[term.op] ?? term.op} ${values}`;
  }
  const { value } = term;
  const titles = {
    text: `“${value}”`,
    regex: `/${value}/`,
    id: `id ${value}`,
    like: `like “${shapeTitle(value)}”`,
    logql: value,
  };
  return (term.not ? 'not ' : '') + titles[term.kind];
}

/** @param {Term[]} terms */
export const filterTitle = (terms) => terms.map(termTitle).join(', ') || 'everything';

/**
 * Each chip, with the terms that remain without it.
 * @param {Term[]} terms
 * @returns {{ title: string, rest: Term[] }[]}
 */
export function chipsOf(terms) {
  return terms.flatMap((term) => {
    if (term.kind !== 'field' || term.values.length === 1)
      return { title: termTitle(term), rest: terms.filter((other) => other !== term) };
    return term.values.map((value) => ({
      title: termTitle({ ...term, values: [value] }),
      rest: terms.map((other) =>
        other === term ? { ...term, values: term.values.filter((kept) => kept !== value) } : other,
      ),
    }));
  });
}
