// The changes of a route by which filters, columns and charts follow a field from text.

import { parseFilter, writeFilter } from '../common/filter.js';
import { groupNames } from '../common/logql.js';
import { MAX_COLUMNS } from '../page/route.js';
import { chartsOf, writeChart } from '../saved-views/content.js';

/** @import { Term } from '../common/filter.js' */
/** @import { Route } from '../page/route.js' */

/** @typedef {Map<string | undefined, string>} Renames New names by old ones; '' removes a field. */

/**
 * @param {Term[]} terms
 * @param {Renames} renames
 */
const renameTerms = (terms, renames) =>
  terms
    .map((term) => (term.kind === 'field' ? { ...term, name: renames.get(term.name) ?? term.name } : term))
    .filter((term) => term.kind !== 'field' || term.name);

/**
 * Null if the chart has lost one of its fields.
 * @template {{ of?: string, by?: string, filter?: string }} C
 * @param {C} chart
 * @param {Renames} renames
 * @returns {C | null}
 */
function renameChart(chart, renames) {
  const { of, by, filter } = chart;
  const before = parseFilter(filter ?? '');
  const terms = renameTerms(before, renames);
  if (renames.get(of) === '' || renames.get(by) === '' || terms.length < before.length) return null;
  return { ...chart, of: renames.get(of) ?? of, by: renames.get(by) ?? by, filter: filter && writeFilter(terms) };
}

/**
 * @param {Route} route
 * @param {Renames} renames
 */
const renameUses = (route, renames) => ({
  terms: renameTerms(route.terms ?? [], renames),
  columns: (route.columns ?? []).map((name) => renames.get(name) ?? name).filter(Boolean),
  chart: renameChart(route.chart ?? {}, renames) ?? {},
  charts: chartsOf(route)
    .flatMap((chart) => renameChart(chart, renames) ?? [])
    .map(writeChart),
});

/**
 * @param {Route} route
 * @param {string[]} removed expressions
 */
export const withoutFields = (route, removed) => ({
  ...renameUses(route, new Map(removed.flatMap(groupNames).map((name) => [name, '']))),
  textFields: route.textFields?.filter((regexp) => !removed.includes(regexp)),
});

/**
 * A new name takes the place of one that is gone, or else gets a column.
 * @param {Route} route
 * @param {string} replaced an expression, or ''
 * @param {string} regexp
 */
export function withField(route, replaced, regexp) {
  const { textFields = [] } = route;
  const gone = groupNames(replaced).filter((name) => !groupNames(regexp).includes(name));
  const added = groupNames(regexp).filter((name) => !groupNames(replaced).includes(name));
  const uses = renameUses(route, new Map(gone.map((name, index) => [name, added[index] ?? ''])));
  return {
    ...uses,
    columns: [...new Set([...uses.columns, ...added.slice(gone.length)])].slice(0, MAX_COLUMNS),
    textFields: replaced ? textFields.map((other) => (other === replaced ? regexp : other)) : [...textFields, regexp],
  };
}
