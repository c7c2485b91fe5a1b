// Saying where text filters have searched, and searching all other attributes.

import { Api, failureOf } from '../common/api.js';
import { foundNames, selectionOf } from '../common/attribute-search.js';
import { attributesMatch, searchesAttributes, toLogql } from '../common/logql.js';
import { boundsOf } from '../common/range.js';
import { SECOND } from '../common/time.js';
import { openDialog } from '../page/dialog.js';
import { button, fill, h } from '../page/dom.js';
import { hrefOf, routeEvents } from '../page/route.js';

/** @import { TextTerm } from '../common/filter.js' */
/** @import { Route } from '../page/route.js' */
/** @import { Viewer } from './viewer.js' */

/** @typedef {Pick<Viewer, 'screen' | 'terms' | 'range' | 'schema'>} Searching */

/** A search that nobody has asked for reads the lines for this long. */
const UNASKED_TIME = 5 * SECOND;
const MAX_FOUND_LINES = 100;
const MAX_FOUND_NAMES = 40;

/** @param {Searching} view */
const wantedTexts = ({ terms }) => terms.filter(searchesAttributes).filter((term) => !term.not);

/**
 * The names of the attributes that have a text where the filter does not find it.
 * @param {Api} api
 * @param {Searching} view
 * @param {TextTerm} term
 */
async function findNames(api, view, term) {
  const schema = await view.schema;
  const missed = toLogql([...selectionOf(view.terms, schema), { ...term, not: true }], schema);
  const template = String.raw`{{range .}}{{.}}\n{{end}}`;
  const labels = [...new Set([...schema.labels, 'detected_level'])].filter((name) => /^[a-z_]\w*$/i.test(name));
  const search = `| drop ${labels} | label_format all_attributes="${template}" | ${attributesMatch(term, ['all_attributes'])}`;
  const request = { ...boundsOf(view.range), direction: /** @type {const} */ ('backward') };
  const { lines } = await api.lines({ ...request, query: `${missed}\n${search}`, limit: MAX_FOUND_LINES });

  // A regular expression may run for ever here, so it takes all names of its lines.
  const text = term.kind === 'text' ? term.value.toLowerCase() : '';
  const pairs = lines.flatMap((line) => Object.entries(line.metadata ?? {}));
  return pairs.filter(([, value]) => value.toLowerCase().includes(text)).map(([name]) => name);
}

/** @param {Route} route */
function showAgain({ searched, line }) {
  if (searched) history.replaceState(history.state, '', hrefOf({ searched: undefined, line }));
  routeEvents.dispatchEvent(new Event('change'));
}

/**
 * @param {string} style
 * @param {Searching} view
 * @param {HTMLElement} result
 * @returns {HTMLElement}
 */
const searchButton = (style, view, result) =>
  button(style, () => searchAllAttributes(view, result, true), 'Search all attributes');

/**
 * Reads all attributes of the range. If the filter has missed some, the view is shown again with
 * them. Otherwise the element gets the result.
 * @param {Searching} view
 * @param {HTMLElement} element
 * @param {boolean} isAsked
 */
async function searchAllAttributes(view, element, isAsked) {
  const { api: shared, route, signal } = view.screen;
  const api = new Api(shared.page, shared.tenant);
  signal.addEventListener('abort', () => api.close());
  const timeout = isAsked ? undefined : setTimeout(() => api.close(), UNASKED_TIME);
  fill(element, 'Searching all attributes …');

  try {
    const names = (await Promise.all(wantedTexts(view).map((term) => findNames(api, view, term)))).flat();
    const fresh = names.filter((name) => !foundNames.has(name));
    for (const name of fresh) if (foundNames.size < MAX_FOUND_NAMES) foundNames.add(name);

    const [warning] = api.warnings;
    const unsearched = route.searched ? names : fresh;
    if (unsearched.some((name) => foundNames.has(name))) showAgain(route);
    else if (names.length) fill(element, `It is also in ${[...new Set(names)].join(', ')}. Filter by that name.`);
    else
      fill(
        element,
        warning ? `Lines may be missing: ${warning}.` : 'No other attribute contains the text in this range.',
      );
  } catch (error) {
    const reason = api.closed ? 'the range has many lines' : failureOf(error).text;
    fill(element, `Not all attributes were searched: ${reason}. `, searchButton('link', view, element));
  } finally {
    clearTimeout(timeout);
  }
}

/** @param {Searching} view */
export async function openSearched(view) {
  const { attributes, checkedAttributes } = await view.schema;
  const result = h('p', { role: 'status' });
  const search = searchButton('button edged', view, result);
  const isGiven = view.screen.route.searched !== undefined;
  const names = (attributes ?? checkedAttributes)?.join(', ');

  openDialog(
    'Search scope',
    'medium',
    h('p', '', attributes ? 'In the text of the lines, and in these attributes:' : 'In the text of the lines.'),
    checkedAttributes && h('p', '', 'When this view was opened, no line had the text in these attributes:'),
    names ? h('pre', '', names) : !isGiven && h('p', '', 'The sampled lines have no log attributes.'),
    isGiven && h('p', '', 'The link sets this scope, so that the lines match the count it came from.'),
    h('p', 'hint', 'Labels, resource attributes and attributes missing from the sample are not searched.'),
    result,
    wantedTexts(view).length > 0 && h('footer', '', 'This reads every line of the range.', search),
  );
}

/**
 * The hint of an empty result, which searches all attributes unless the link has chosen them.
 * @param {Searching} view
 */
export function attributesHint(view) {
  if (!wantedTexts(view).length) return null;

  const hint = h('p', 'hint');
  if (view.screen.route.searched) fill(hint, searchButton('link', view, hint));
  else searchAllAttributes(view, hint, false);
  return hint;
}
